# From the top of the source:
#   docker build -f deploy/docker/Dockerfile -t cluster .
#   docker build -f deploy/docker/Dockerfile -t wallet --target wallet .
ARG RUST_IMAGE=rust:1.100-slim-bookworm

FROM ${RUST_IMAGE} AS build
# Cargo's profile. `dev` builds sooner, and runs several times slower.
ARG PROFILE=dist
WORKDIR /src
SHELL ["/bin/bash", "-e", "-o", "pipefail", "-c"]
COPY . .
# Cargo judges by the times of files, which differ between the checkouts that share this cache. So each file first gets
# the time at which the cache last saw its content change.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,id=cluster-build,sharing=locked,target=/cache \
    find . -type f | while read -r file; do \
        cmp -s "$file" "/cache/seen/$file" || install -D "$file" "/cache/seen/$file"; \
        touch -r "/cache/seen/$file" "$file"; \
    done; \
    cargo build --profile "$PROFILE" --locked --target-dir /cache/target \
        --package cluster-agent --features cluster-agent/full --package wallet-service \
        --package cluster-durable --features cluster-durable/tool; \
    built=/cache/target/${PROFILE/#dev/debug}; \
    install -D -s "$built/cluster" /agent/usr/bin/cluster; \
    install -D -s "$built/cluster-durable" /wallet/usr/bin/cluster-durable; \
    install -D -s "$built/wallet-service" /wallet/usr/bin/wallet
# An image holds its programs and the libraries that they link to, but no shell.
RUN for program in /agent/usr/bin/* /wallet/usr/bin/*; do \
        ldd "$program" | grep -o '/[^ ]*' | xargs cp -L --parents -t "${program%/usr/bin/*}"; \
    done; \
    install -D -m 644 -t /agent/usr/share/doc/cluster LICENSE-MIT LICENSE-APACHE; \
    mkdir /empty

FROM scratch AS base
COPY --from=build /agent /
# A new volume takes the owner of its directory.
COPY --from=build --chown=65532:65532 /empty /state
COPY --from=build --chown=65532:65532 /empty /run/cluster
USER 65532:65532
ENV PATH=/usr/bin CLUSTER_ADMIN=127.0.0.1:8001
STOPSIGNAL SIGTERM

# The model for a durable service of your own.
FROM base AS wallet
COPY --from=build /wallet /
# The database's certificate is checked against these authorities.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
ENV WALLET_HTTP=0.0.0.0:8080
# Healthy means ready, so that `docker compose up --wait` waits until the replicas serve.
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m CMD ["cluster", "health"]
ENTRYPOINT ["wallet"]

# The last stage is the default target.
FROM base AS agent
HEALTHCHECK --interval=10s --timeout=5s CMD ["cluster", "health", "--live"]
ENTRYPOINT ["cluster"]
CMD ["agent"]
