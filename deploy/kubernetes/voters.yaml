# Three voters beside deployment.yaml, whose pods can then take locks. It needs the same Secret.
apiVersion: v1
kind: Service
metadata:
  name: voter
  labels: { app: cluster-voter, app.kubernetes.io/part-of: cluster }
spec:
  clusterIP: None
  # Agents must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: cluster-voter }
  ports:
    - { name: cluster, port: 7946, protocol: UDP }
    - { name: cluster-tcp, port: 7946, protocol: TCP }
    - { name: metrics, port: 8002, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: voter
spec:
  maxUnavailable: 1
  # Otherwise restart.sh could not repair several pods that are down.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: cluster-voter }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: voter
spec:
  serviceName: voter
  # Scale the Deployment instead. docs/operations/voters.md says how to change the roster.
  replicas: 3
  # After a power cut a pod waits for the members in its state file, so all must start at once.
  podManagementPolicy: Parallel
  # A rolling update would stop a voter while another is down. restart.sh replaces the pods instead.
  updateStrategy: { type: OnDelete }
  # Longer than the failure timeout, so that a restarted voter votes before the next one goes, whatever its version.
  minReadySeconds: 20
  selector:
    matchLabels: { app: cluster-voter }
  template:
    metadata:
      labels: { app: cluster-voter }
    spec:
      automountServiceAccountToken: false
      # Otherwise every Service named cluster-SOMETHING sets variables that begin with CLUSTER_.
      enableServiceLinks: false
      # The agent leaves within 8 s.
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      # One machine should not take the majority along.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: cluster-voter }
      containers:
        - name: agent
          image: cluster
          ports:
            - { name: metrics, containerPort: 8002 }
          env:
            # A file, so that a change of the Secret reaches running pods.
            - { name: CLUSTER_TOKEN_FILE, value: /token/token }
            - { name: CLUSTER_JOIN, value: "voter,cluster" }
            - { name: CLUSTER_ROSTER, value: "voter-0,voter-1,voter-2" }
            - { name: CLUSTER_STATE, value: /state/state.json }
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
            - { name: state, mountPath: /state }
      volumes:
        - name: token
          secret: { secretName: cluster-token, defaultMode: 0440 }
        - name: run
          emptyDir: {}
  # A voter must remember its roster and its tokens.
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
