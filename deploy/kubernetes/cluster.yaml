apiVersion: v1
kind: Service
metadata:
  name: cluster
spec:
  clusterIP: None
  # Agents must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: cluster }
  ports:
    - { name: cluster, port: 7946, protocol: UDP }
    - { name: cluster-tcp, port: 7946, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cluster
spec:
  maxUnavailable: 1
  # Otherwise restart.sh could not repair several pods that are down.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: cluster }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: cluster
spec:
  serviceName: cluster
  replicas: 3
  # After a power cut a pod waits for the members in its state file, so all must start at once.
  podManagementPolicy: Parallel
  # Longer than the failure timeout, so that a restarted voter votes before the next one goes, whatever its version.
  minReadySeconds: 20
  selector:
    matchLabels: { app: cluster }
  template:
    metadata:
      labels: { app: cluster }
    spec:
      automountServiceAccountToken: false
      # The agent leaves within 8 s.
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: agent
          image: cluster
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # With IPv6: "[$(POD_IP)]:7946"
            - { name: CLUSTER_BIND, value: "$(POD_IP):7946" }
            - { name: CLUSTER_DISCOVER, value: "dns:cluster:7946" }
            # Over the socket a pod is told to leave.
            - { name: CLUSTER_ADMIN, value: "127.0.0.1:8001,/state/admin" }
            - { name: CLUSTER_METRICS, value: "$(POD_IP):8002" }
            - { name: CLUSTER_CERT, value: "/keys/$(POD_NAME).crt" }
            - { name: CLUSTER_KEY, value: "/keys/$(POD_NAME).key" }
            - { name: CLUSTER_CA, value: /keys/ca.crt }
            - { name: CLUSTER_STATE, value: /state/members.json }
            # For locks: - { name: CLUSTER_ROSTER, value: "cluster-0,cluster-1,cluster-2" }
            - { name: CLUSTER_EVENTS, value: json }
          # Not httpGet: the admin address is on loopback, inside the pod.
          livenessProbe:
            exec: { command: [cluster, health, --live] }
            timeoutSeconds: 5
          readinessProbe:
            exec: { command: [cluster, health] }
            timeoutSeconds: 5
            periodSeconds: 5
          lifecycle:
            preStop:
              # The others keep the pod's place for a minute. After scaling down, they then report the removed pod as failed.
              exec: { command: [cluster, leave, --restart-within, 60s] }
          # No CPU limit: a throttled agent answers late, and the others suspect it.
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: keys, mountPath: /keys, readOnly: true }
            - { name: state, mountPath: /state }
      volumes:
        - name: keys
          secret: { secretName: cluster-keys, defaultMode: 0440 }
  # A voter must remember its roster and its tokens.
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
