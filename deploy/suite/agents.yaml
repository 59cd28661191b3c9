# Two agents that observe, and one to be killed for each way of running a container.
x-environment: &environment
  CLUSTER_TOKEN: ${CLUSTER_TOKEN}
  CLUSTER_JOIN: service
  CLUSTER_METRICS: 0.0.0.0:8002
  CLUSTER_EVENTS: json
x-agent: &agent
  image: cluster-suite/agent
  read_only: true
  environment: *environment

services:
  service:
    <<: *agent
    deploy: { replicas: 2 }
  plain: *agent
  with-init:
    <<: *agent
    init: true
  sandbox:
    image: cluster-suite/postgres
    command: [sleep, infinity]
  in-pod:
    <<: *agent
    network_mode: service:sandbox
  published:
    <<: *agent
    environment:
      <<: *environment
      CLUSTER_BIND: 0.0.0.0:7946
      CLUSTER_ADVERTISE: ${PUBLISHED:-}
    ports: ["${PUBLISHED:-127.0.0.1:}:7946/udp", "${PUBLISHED:-127.0.0.1:}:7946/tcp"]
