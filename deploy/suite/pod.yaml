# A fourth replica, whose network belongs to another container and so outlives it, as in a pod.
services:
  sandbox:
    image: cluster-suite/postgres
    command: [sleep, infinity]
    dns: [127.0.0.1]
  in-pod:
    extends: { file: ../compose/compose.yaml, service: service }
    deploy: { replicas: 1 }
    network_mode: service:sandbox
    ports: !reset []
