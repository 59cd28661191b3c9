# From the top of the source: docker build -f deploy/docker/Dockerfile -t cluster .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
SHELL ["/bin/bash", "-o", "pipefail", "-c"]
COPY . .
# The image holds the agent and the libraries it links to, and nothing else.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    CARGO_PROFILE_DIST_STRIP=true cargo build --profile dist --locked --package cluster-agent --features full \
    && install -D target/dist/cluster /image/usr/bin/cluster \
    && install -D -m 644 -t /image/usr/share/doc/cluster LICENSE-MIT LICENSE-APACHE \
    && mkdir /empty \
    && ldd target/dist/cluster | grep -o '/[^ ]*' | xargs cp -L --parents -t /image

FROM scratch
COPY --from=build /image /
# A new volume takes the owner of its directory.
COPY --from=build --chown=65532:65532 /empty /state
COPY --from=build --chown=65532:65532 /empty /run/cluster
USER 65532:65532
ENV PATH=/usr/bin CLUSTER_ADMIN=127.0.0.1:8001
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s CMD ["cluster", "health", "--live"]
ENTRYPOINT ["cluster"]
CMD ["agent"]
