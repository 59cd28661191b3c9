#!/bin/sh
# Replaces the pods of a StatefulSet one at a time: restart.sh NAME [FLAGS OF KUBECTL...]
# It evicts them, so the disruption budget refuses to stop a pod while another is down. Each wait ends after TIMEOUT seconds.
set -eu
name=${1:?usage: restart.sh NAME [FLAGS OF KUBECTL...]}
shift

retry() {
  end=$(($(date +%s) + ${TIMEOUT:-300}))
  until said=$("$@" 2>&1); do
    if [ "$(date +%s)" -ge $end ]; then
      echo "stopped at $pod: $said; see \`cluster health\` in the pods that are not ready, and run this again" >&2
      exit 1
    fi
    sleep 1
  done
}

uid() { kubectl "$@" get pod "$pod" -o 'jsonpath={.metadata.uid}'; }
is_ready() { [ "$(kubectl "$@" get pod "$pod" -o 'jsonpath={.status.conditions[?(@.type=="Ready")].status}')" = True ]; }

evict() {
  printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod" |
    kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f -
}

is_replaced() {
  echo "its successor is not ready"
  new=$(uid "$@") && ! echo "$old" | grep -qF "$new" && is_ready "$@"
}

# Without the budget, nothing would refuse an eviction.
namespace=$(kubectl "$@" get poddisruptionbudget "$name" -o 'jsonpath={.metadata.namespace}')
replicas=$(kubectl "$@" get statefulset "$name" -o 'jsonpath={.spec.replicas}')
settle=$(kubectl "$@" get statefulset "$name" -o 'jsonpath={.spec.minReadySeconds}')

down='' up='' i=0
while [ $i -lt "$replicas" ]; do
  pod=$name-$i i=$((i + 1))
  if is_ready "$@"; then up="$up $pod"; else down="$down $pod"; fi
done

# Pods that are down go first, because the change may repair them, and together, because one alone may not get ready.
for pods in ${down:+"$down"} $up; do
  old=
  for pod in $pods; do
    old="$old $(uid "$@")"
    retry evict "$@"
  done
  for pod in $pods; do
    retry is_replaced "$@"
    echo "$pod is replaced and ready"
  done
  sleep "${settle:-0}"
done
