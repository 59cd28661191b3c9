#!/usr/bin/env bash
# Applies the manifests to a real API server, and lets the real controllers make their pods under the restricted Pod
# Security Standard. There is no kubelet, so no container runs. Everything ends with its namespaces.
# Needs etcd, kube-apiserver, kube-controller-manager, kubectl, openssl, unshare and ip.
set -euo pipefail
if [ "${1:-}" != inside ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  timeout -s KILL 300 unshare --user --map-root-user --net --pid --fork --kill-child bash "$0" inside "$work"
  exit
fi
manifests=$(dirname "$(realpath "$0")")
cd "$2"
export HOME=$PWD KUBECONFIG=$PWD/config
trap 'tail -n 5 ./*.log' ERR

eventually() {
  local end=$((SECONDS + 90))
  until "$@" >last.log 2>&1; do
    [ $SECONDS -lt $end ] || { echo "timed out: $*"; return 1; }
    sleep 1
  done
}

has_three_pods() { [ "$(kubectl -n "$1" get pods -o name | wc -l)" = 3 ]; }

ip link set lo up
openssl genrsa -out accounts.key 2048
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
etcd --data-dir etcd >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --bind-address 127.0.0.1 \
  --advertise-address 10.77.0.1 --service-cluster-ip-range 10.96.0.0/24 --token-auth-file tokens.csv \
  --service-account-issuer check --service-account-key-file accounts.key \
  --service-account-signing-key-file accounts.key >apiserver.log 2>&1 &
{
  kubectl config set-cluster check --server https://127.0.0.1:6443 --certificate-authority certs/apiserver.crt
  kubectl config set-credentials admin --token "$token"
  kubectl config set-context check --cluster check --user admin
  kubectl config use-context check
} >/dev/null
eventually kubectl get --raw /readyz
kube-controller-manager --kubeconfig config --leader-elect=false --secure-port 0 \
  --controllers serviceaccount,deployment,replicaset,statefulset,disruption >controllers.log 2>&1 &
kube-apiserver --version

for file in "$manifests"/*.yaml; do
  name=$(basename "$file" .yaml)
  kubectl create namespace "$name"
  kubectl label namespace "$name" pod-security.kubernetes.io/{enforce,warn}=restricted
  kubectl -n "$name" apply --server-side --validate=strict --warnings-as-errors -f "$file"
  # None of them becomes ready here, so this also shows that no pod waits for another.
  eventually has_three_pods "$name"
  echo "ok    $name.yaml is accepted, and its three pods are made"
done

# From here on, this script reports the voters' readiness, as a kubelet would.
kubectl config set-context check --namespace voters
report() {
  kubectl patch pod "$1" --subresource status -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "'"$2"'"}]}}'
}
uids() { kubectl get pods "$@" -o 'jsonpath={range .items[*]}{.metadata.uid}{"\n"}{end}'; }
is_observed() { kubectl get statefulset voter -o 'jsonpath={.metadata.generation} {.status.observedGeneration}' | grep -x '\(.*\) \1'; }

kubectl patch statefulset voter -p '{"spec": {"minReadySeconds": 0}}'
report voter-0 False
report voter-1 True
report voter-2 True
majority=$(uids voter-1 voter-2)
kubectl rollout restart statefulset voter
eventually is_observed
[ "$(uids voter-1 voter-2)" = "$majority" ]
(TIMEOUT=5 sh "$manifests/restart.sh" voter 2>&1 || true) | grep 'stopped at voter-0'
[ "$(uids voter-1 voter-2)" = "$majority" ]
echo "ok    while a voter is down, a restart leaves the other two alone"

report voter-0 False
report voter-1 False
before=$(uids)
while sleep 1; do
  for pod in $(kubectl get pods --field-selector status.phase=Pending -o 'jsonpath={.items[*].metadata.name}'); do
    report "$pod" True || true
  done
done >kubelet.log 2>&1 &
sh "$manifests/restart.sh" voter
[ "$(uids | grep -cvxF "$before")" = 3 ]
echo "ok    if the new pods get ready, it replaces all three, also when two were down"
