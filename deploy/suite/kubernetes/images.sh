#!/usr/bin/env bash
# Gives the node's containerd its images, without a registry or a builder: images.sh AGENT WALLET
# They have the programs, the user and the variables that deploy/docker/Dockerfile gives them.
set -euo pipefail
[ -d /run/node ] || { echo "this would change the machine: run isolate.sh instead" >&2; exit 1; }
agent=$1 wallet=$2
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
cd "$dir"

# add_program NAME FILE: puts a program, and the libraries that it links to, into the next images.
add_program() {
  install -D -s "$2" "root/usr/bin/$1"
  ldd "$2" | grep -o '/[^ ]*' | xargs cp -L --parents -t root
  tar -cf layer.tar -C root .
  layer=$(sha256sum layer.tar | cut -d ' ' -f 1)
}

# import PROGRAM ARGUMENTS VARIABLES NAME...: the arguments and the variables are the items of JSON lists.
import() {
  local program=$1 arguments=$2 variables=$3 names
  shift 3
  names=$(printf '"%s",' "$@")
  cat >config.json <<JSON
{ "os": "linux", "architecture": "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')",
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$layer"] },
  "config": { "User": "65532:65532", "Entrypoint": ["$program"], "Cmd": [$arguments], "Env": ["PATH=/usr/bin", $variables] } }
JSON
  echo "[{ \"Config\": \"config.json\", \"Layers\": [\"layer.tar\"], \"RepoTags\": [${names%,}] }]" >manifest.json
  tar -c manifest.json config.json layer.tar | ctr --namespace k8s.io images import - >/dev/null
}

admin='"CLUSTER_ADMIN=127.0.0.1:8001"'
http='"WALLET_HTTP=0.0.0.0:8080"'
# The manual's examples have these names. The kubelet would try to pull the tag `latest`.
registry=registry.example.org

add_program sleep "$(type -P sleep)"
import sleep '"infinity"' '"LC_ALL=C"' $registry/sandbox:1.0
rm root/usr/bin/sleep

add_program cluster "$agent"
import cluster '"agent"' "$admin" $registry/cluster:1.0

add_program cluster-durable "$agent-durable"
add_program wallet "$wallet"
import wallet '' "$admin, $http" $registry/wallet:{1.0,1.1}
# A release that the database does not fit.
import wallet '' "$admin, $http, \"WALLET_SHARDS=7\"" $registry/wallet:bad
