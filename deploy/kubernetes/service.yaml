# A durable service whose program starts with `cluster_durable::start`. It needs only the Secret `service`, with the keys
# CLUSTER_TOKEN and DATABASE_URL. If the database has a private authority, add its certificate as the key DATABASE_CA, and
# `sslrootcert=/etc/database/ca.crt` to the URL. Run `cluster-durable init` once by hand. As a Job or an init container, it
# would let the pods serve a wrong database.
apiVersion: v1
kind: Service
metadata:
  name: service
  labels: { app: service }
spec:
  selector: { app: service }
  ports:
    - { name: http, port: 80, targetPort: http }
    - { name: metrics, port: 8002, targetPort: metrics }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: service
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: service }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: service
spec:
  replicas: 3
  # An old pod goes only when a new one is ready, which takes a shard that has loaded.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  minReadySeconds: 10
  selector:
    matchLabels: { app: service }
  template:
    metadata:
      labels: { app: service }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8002" }
    spec:
      automountServiceAccountToken: false
      # Otherwise every Service named cluster-SOMETHING sets variables that begin with CLUSTER_.
      enableServiceLinks: false
      # As process 1, the program would miss a SIGTERM that comes before `start`.
      shareProcessNamespace: true
      # 5 s for the hook, up to 8 s to drain, and up to 20 s to move the shards and leave.
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: { type: RuntimeDefault }
      volumes:
        - name: database-ca
          secret:
            secretName: service
            optional: true
            items: [{ key: DATABASE_CA, path: ca.crt }]
      # A database proxy belongs in `initContainers`, with `restartPolicy: Always`. As one of `containers`, it would end
      # while the replica still holds its shards.
      containers:
        - name: service
          image: service
          # The pods also talk to each other on port 7946, over UDP and TCP. A NetworkPolicy must allow both.
          ports:
            - { name: http, containerPort: 8080 }
            - { name: metrics, containerPort: 8002 }
          envFrom:
            - secretRef: { name: service }
          env:
            # The status page and the `cluster` command, through `kubectl port-forward`.
            - { name: CLUSTER_ADMIN, value: "127.0.0.1:8001" }
            # Whoever has the token may see and repair data, with `cluster durable ... --remote POD_IP --as ops`.
            - { name: CLUSTER_OPERATOR, value: ops }
            # Without IPv6 in the kernel: "0.0.0.0:8002"
            - { name: CLUSTER_METRICS, value: "[::]:8002" }
          volumeMounts:
            - { name: database-ca, mountPath: /etc/database, readOnly: true }
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
          # All pods are unready while the database is down, so the period adds to that outage.
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            timeoutSeconds: 5
            periodSeconds: 2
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
