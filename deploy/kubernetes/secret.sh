#!/bin/sh
# Issues certificates for the first N pods, and prints them as a secret: secret.sh N [DIRECTORY [CLUSTER]]
# The authority is in the directory, ./keys by default. If there is none, it makes one for the cluster, `prod` by default.
# Installations that share an authority are one cluster, so give each its own directory.
# Run it again to renew them, or for more pods. Running agents pick them up. Every pod can read every key in this secret:
# deploy/certificates.md shows how cert-manager gives each pod its own.
set -eu
pods=${1:?usage: secret.sh N [DIRECTORY [CLUSTER]]} dir=${2:-keys} name=${3:-}
# Anything else could count as no pods, and applying that secret would remove the keys of the running ones.
case $pods in
  0* | *[!0-9]*) echo "usage: secret.sh N [DIRECTORY [CLUSTER]], where N is the number of pods, such as 3" >&2; exit 2 ;;
esac
[ -e "$dir/ca.key" ] || cluster pki init "$dir" --cluster "${name:-prod}" >&2
if [ -n "$name" ] && ! cluster pki show "$dir/ca.crt" | grep -qxF "cluster://$name"; then
  echo "the authority in $dir is not that of the cluster $name: give each cluster a directory of its own" >&2
  exit 1
fi
set -- --from-file="$dir/ca.crt"
numbers=$(seq 0 $((pods - 1)))
for i in $numbers; do
  cluster pki issue "$dir" --name "cluster-$i" >&2
  set -- "$@" --from-file="$dir/cluster-$i.crt" --from-file="$dir/cluster-$i.key"
done
kubectl create secret generic cluster-keys --dry-run=client -o yaml "$@"
