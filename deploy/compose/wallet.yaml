# Three wallets and their PostgreSQL, built from this clone. For a service of your own, copy compose.yaml instead.
#
# Run it with `-p cluster-wallet-demo`. COMPOSE_PROJECT_NAME overrides the name below, and the demo would then replace
# that project's containers. The volumes have names of their own, so that it never uses that project's data.
name: cluster-wallet-demo

services:
  service:
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile, target: wallet }
    deploy: { replicas: 3 }
    environment:
      CLUSTER_TOKEN_FILE: /secrets/token
      DATABASE_URL: postgres://service@database/service?sslmode=disable&password_file=/secrets/password
    volumes: ["wallet-demo-secrets:/secrets:ro"]
    # The wallet has no authentication, so its ports are published only on loopback.
    ports: ["127.0.0.1::8080"]
    init: true
    read_only: true
    restart: unless-stopped
    stop_grace_period: 30s
    depends_on: [database]

  database:
    image: ${POSTGRES_IMAGE:-postgres:17}
    environment:
      POSTGRES_USER: service
      POSTGRES_PASSWORD_FILE: /secrets/password
    volumes: ["wallet-demo-data:/var/lib/postgresql/data", "wallet-demo-secrets:/secrets:ro"]
    restart: unless-stopped
    depends_on:
      secrets: { condition: service_completed_successfully }

  # Draws the token and the password at the first start. Only the stage `build` has both a shell and `cluster`.
  secrets:
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile, target: build }
    command:
      - sh
      - -ec
      - |
        [ -s /secrets/token ] || /agent/usr/bin/cluster token new >/secrets/token
        [ -s /secrets/password ] || head -c 24 /dev/urandom | base64 >/secrets/password
    volumes: ["wallet-demo-secrets:/secrets"]
    network_mode: none

volumes:
  wallet-demo-data:
  wallet-demo-secrets:
