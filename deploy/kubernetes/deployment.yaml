# Needs one Secret: cluster token new | kubectl create secret generic cluster-token --from-file=token=/dev/stdin
apiVersion: v1
kind: Service
metadata:
  name: cluster
  labels: { app: cluster, app.kubernetes.io/part-of: cluster }
spec:
  clusterIP: None
  # Agents must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: cluster }
  ports:
    - { name: cluster, port: 7946, protocol: UDP }
    - { name: cluster-tcp, port: 7946, protocol: TCP }
    - { name: metrics, port: 8002, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cluster
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: cluster }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cluster
spec:
  replicas: 3
  selector:
    matchLabels: { app: cluster }
  template:
    metadata:
      labels: { app: cluster }
    spec:
      automountServiceAccountToken: false
      # Otherwise every Service named cluster-SOMETHING sets variables that begin with CLUSTER_.
      enableServiceLinks: false
      # The agent leaves within 8 s. Its successor has another name, so no place is kept for it.
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: agent
          image: cluster
          ports:
            - { name: metrics, containerPort: 8002 }
          env:
            # A file, so that a change of the Secret reaches running pods.
            - { name: CLUSTER_TOKEN_FILE, value: /token/token }
            - { name: CLUSTER_JOIN, value: cluster }
            - { name: CLUSTER_ADMIN, value: "127.0.0.1:8001,/run/cluster/admin" }
            # Without IPv6 in the kernel: "0.0.0.0:8002"
            - { name: CLUSTER_METRICS, value: "[::]:8002" }
            - { name: CLUSTER_EVENTS, value: json }
          livenessProbe:
            httpGet: { path: /healthz, port: 8002 }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: 8002 }
            timeoutSeconds: 5
            periodSeconds: 5
          # No CPU limit: a throttled agent answers late, and the others suspect it.
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: token, mountPath: /token, readOnly: true }
            - { name: run, mountPath: /run/cluster }
      volumes:
        - name: token
          secret: { secretName: cluster-token, defaultMode: 0440 }
        - name: run
          emptyDir: {}
