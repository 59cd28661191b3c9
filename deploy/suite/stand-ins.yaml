# Builds wallet.yaml on the stand-in, without a network.
services:
  service:
    image: cluster-suite/wallet
    pull_policy: never
    build: &build
      network: none
      args: { RUST_IMAGE: cluster-suite/rust, PROFILE: "${PROFILE:-dev}" }
  secrets:
    image: cluster-suite/build
    pull_policy: never
    build: *build
