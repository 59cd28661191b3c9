# The Deployment `service` of a durable service. It needs the Secret `service`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../kubernetes]
patches:
  - target: { name: cluster|voter }
    patch: "{ $patch: delete, kind: Any, metadata: { name: any } }"
