#!/bin/sh
# Replaces the token in a Secret, in three rounds: rotate.sh SECRET [FLAGS OF KUBECTL...]
# A round ends when every pod that uses the Secret has its tokens, or fails after TIMEOUT seconds. A run that has stopped
# leaves a working cluster, and can be repeated.
set -eu
secret=${1:?usage: rotate.sh SECRET [FLAGS OF KUBECTL...]}
shift
unset CLUSTER_TOKEN_FILE
work=$(mktemp -d)
forwarder=''
trap 'rm -r "$work"; [ -z "$forwarder" ] || kill "$forwarder" 2>/dev/null' EXIT
trap 'exit 1' INT TERM HUP
mkfifo "$work/forwarded"

fail() { echo "$1" >&2 && exit 1; }
fingerprints() { sed -n 's/^token \([^ ]*\) .*/\1/p' | paste -s -d , -; }

# users_of KIND PATHS FLAGS...: the objects that name the Secret at one of these JSON paths.
users_of() {
  kind=$1 paths=$2
  shift 2
  listed=$(kubectl "$@" get "$kind" -o "jsonpath={range .items[*]}{.metadata.name} $paths {'\n'}{end}") || return
  echo "$listed" | grep -F " $secret " | cut -d ' ' -f 1
}

variables_of() {
  echo "{$1.containers[*].envFrom[*].secretRef.name}" \
    "{$1.containers[*].env[?(@.valueFrom.secretKeyRef.key=='$key')].valueFrom.secretKeyRef.name}"
}

pods() {
  files='{.spec.volumes[*].secret.secretName} {.spec.volumes[*].projected.sources[*].secret.name}'
  users_of pods "$files $(variables_of .spec)" "$@" --field-selector status.phase!=Succeeded,status.phase!=Failed
}

# The pod's image may lack the command `cluster`, so this asks from here.
has_tokens() {
  kubectl "$@" port-forward --address 127.0.0.1 "pod/$pod" :8001 >"$work/forwarded" 2>&1 &
  forwarder=$!
  {
    read -r said
    case $said in
      Forwarding*) said=$(cluster health --admin "$(echo "$said" | cut -d ' ' -f 3)" 2>&1) ;;
    esac
  } <"$work/forwarded"
  kill "$forwarder" 2>/dev/null
  wait "$forwarder" 2>/dev/null
  forwarder=''
  [ "$(echo "$said" | fingerprints)" = "$wanted" ]
}

# Pods come and go meanwhile, so each call lists them again.
all_have_tokens() {
  pod='the list of pods' said='kubectl has failed'
  present=$(pods "$@") || return
  for pod in $present; do
    case " $reached " in *" $pod "*) continue ;; esac
    has_tokens "$@" || return
    reached="$reached $pod"
  done
}

# A kubelet renews a pod's files about once a minute, or when the pod changes. A variable needs a new pod.
deliver() {
  for name in $(pods "$@"); do
    kubectl "$@" annotate --overwrite pod "$name" "cluster-tokens=$wanted" >/dev/null || true
  done
  deployments=$(users_of deployments "$(variables_of .spec.template.spec)" "$@")
  for name in $deployments; do kubectl "$@" rollout restart deployment "$name"; done
}

finish_round() {
  shown=$(CLUSTER_TOKEN=$tokens cluster token show)
  wanted=$(echo "$shown" | fingerprints) reached=''
  all_have_tokens "$@" || deliver "$@"
  end=$(($(date +%s) + ${TIMEOUT:-900}))
  until all_have_tokens "$@"; do
    [ "$(date +%s)" -lt $end ] || fail "stopped at $pod, which should have $wanted, but says: $said
The cluster still works. Repair or restart what is named here, and run this again."
    sleep 2
  done
  echo "all pods have $wanted"
}

for key in token CLUSTER_TOKEN ''; do
  [ -n "$key" ] || fail "the Secret $secret has neither the key token nor CLUSTER_TOKEN"
  tokens=$(kubectl "$@" get secret "$secret" -o "go-template={{with .data.$key}}{{base64decode .}}{{end}}")
  [ -z "$tokens" ] || break
done
# After an earlier run has stopped, pods may differ. Once they agree, all sign with the first token, and need no other.
finish_round "$@"
old=$(echo "$tokens" | tr -s ', \t\r' '\n' | grep -m 1 .)
new=$(cluster token new)
for tokens in "$old,$new" "$new,$old" "$new"; do
  # Not as an argument, which other users of this machine could see.
  printf '{"stringData": {"%s": "%s"}}' "$key" "$tokens" |
    kubectl "$@" patch secret "$secret" --type merge --patch-file /dev/stdin >/dev/null
  finish_round "$@"
done
