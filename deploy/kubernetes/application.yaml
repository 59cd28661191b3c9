# A program that starts with `Node::from_env`, such as `counter serve`, beside voters.yaml. It needs the same Secret.
apiVersion: v1
kind: Service
metadata:
  name: application
  labels: { app: application, app.kubernetes.io/part-of: cluster }
spec:
  selector: { app: application }
  ports:
    - { name: metrics, port: 8002, targetPort: metrics }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: application
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: application }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: application
spec:
  replicas: 3
  # An old pod goes only when a new one is ready, which takes a shard that has loaded.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  minReadySeconds: 10
  selector:
    matchLabels: { app: application }
  template:
    metadata:
      labels: { app: application }
    spec:
      automountServiceAccountToken: false
      # Otherwise every Service named cluster-SOMETHING sets variables that begin with CLUSTER_.
      enableServiceLinks: false
      # As process 1, the program would miss a SIGTERM that comes before `Node::from_env`.
      shareProcessNamespace: true
      # 5 s for the hook, up to 8 s to drain, and up to 20 s to move the shards and leave.
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: application
          image: application
          ports:
            - { name: metrics, containerPort: 8002 }
          env:
            - { name: CLUSTER_TOKEN_FILE, value: /token/token }
            - { name: CLUSTER_JOIN, value: voter }
            # The status page, through `kubectl port-forward`.
            - { name: CLUSTER_ADMIN, value: "127.0.0.1:8001" }
            - { name: CLUSTER_OPERATOR, value: ops }
            # Without IPv6 in the kernel: "0.0.0.0:8002"
            - { name: CLUSTER_METRICS, value: "[::]:8002" }
          livenessProbe:
            httpGet: { path: /healthz, port: 8002 }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: 8002 }
            timeoutSeconds: 5
            periodSeconds: 5
          # Services send a terminating pod new connections for a moment. This needs Kubernetes 1.30 or later.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          # No CPU limit: a throttled node answers late, and the others suspect it.
          resources:
            requests: { cpu: 100m, memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: token, mountPath: /token, readOnly: true }
      volumes:
        - name: token
          secret: { secretName: cluster-token, defaultMode: 0440 }
