# Three replicas of a program that starts with `cluster_durable::start`, and their PostgreSQL.
#
# Projects of one name replace each other's containers and share a database, so set COMPOSE_PROJECT_NAME for each new
# service. Run `cluster-durable init` once by hand, as deploy/README.md shows. As a service of this file, it would let
# the replicas serve a database that has been lost.
services:
  service:
    image: ${IMAGE:-service}
    deploy: { replicas: 3 }
    environment:
      CLUSTER_TOKEN: ${CLUSTER_TOKEN:?set it to what `cluster token new` prints}
      # This network is private to the project. Elsewhere, leave out `sslmode=disable`.
      DATABASE_URL: postgres://service@database/service?sslmode=disable
      PGPASSWORD: ${DATABASE_PASSWORD:?choose a password for the database}
      CLUSTER_METRICS: 0.0.0.0:8002
      # Whoever has the token may see and repair data, with `cluster durable ... --remote CONTAINER_IP --as ops`.
      CLUSTER_OPERATOR: ops
    # Each replica gets a free port of this machine. Other containers reach any of them as service:8080.
    ports: ["127.0.0.1::8080"]
    # As process 1, the program would miss a SIGTERM that comes before `start`.
    init: true
    read_only: true
    restart: unless-stopped
    # Up to 8 s to drain, and up to 20 s to move the shards and leave.
    stop_grace_period: 30s
    # The replicas wait for the database by themselves. This makes them stop before it.
    depends_on: [database]

  database:
    image: ${POSTGRES_IMAGE:-postgres:17}
    environment:
      POSTGRES_USER: service
      POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?choose a password for the database}
    volumes: ["data:/var/lib/postgresql/data"]
    restart: unless-stopped

volumes:
  data:
