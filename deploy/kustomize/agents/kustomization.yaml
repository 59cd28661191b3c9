# The Deployment `cluster` of agents, and the StatefulSet `voter` of three voters. They need the Secret `cluster-token`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../kubernetes]
patches:
  - target: { name: service }
    patch: "{ $patch: delete, kind: Any, metadata: { name: any } }"
  # So the first agent knows the voters when it is ready.
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: { name: cluster }
      spec:
        template:
          spec:
            containers:
              - name: agent
                env: [{ name: CLUSTER_JOIN, value: "cluster,voter" }]
