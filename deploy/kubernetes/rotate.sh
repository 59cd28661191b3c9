#!/bin/sh
# Replaces the token in a Secret, in three rounds: rotate.sh SECRET [FLAGS OF KUBECTL...]
# A round ends when every pod that uses the Secret has its tokens, or fails after TIMEOUT seconds. A run that has stopped
# leaves a working cluster, and the next one resumes it.
set -euf
secret=${1:?usage: rotate.sh SECRET [FLAGS OF KUBECTL...]}
shift
unset CLUSTER_TOKEN_FILE
work=$(mktemp -d)
forwarder=''
trap 'rm -r "$work"; [ -z "$forwarder" ] || kill "$forwarder" 2>/dev/null' EXIT
trap 'fail "interrupted: run this again to resume"' INT TERM HUP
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
  for containers in "$1.containers[*]" "$1.initContainers[*]"; do
    printf '%s ' "{$containers.envFrom[*].secretRef.name}" \
      "{$containers.env[?(@.valueFrom.secretKeyRef.key=='$key')].valueFrom.secretKeyRef.name}"
  done
}

pods() {
  files='{.spec.volumes[*].secret.secretName} {.spec.volumes[*].projected.sources[*].secret.name}'
  users_of pods "$files $(variables_of .spec)" "$@" --field-selector status.phase!=Succeeded,status.phase!=Failed
}

# The pod's image may lack the command `cluster`, so this asks from here.
has_tokens() {
  kubectl "$@" port-forward --address 127.0.0.1 "pod/$pod" :8001 >"$work/forwarded" 2>&1 &
  forwarder=$!
  { sleep 30 && kill "$forwarder"; } </dev/null >/dev/null 2>&1 &
  watchdog=$! said='kubectl port-forward has said nothing'
  # Warnings may come first.
  while read -r line; do
    said=$line
    case $line in
      Forwarding*) said=$(cluster health --admin "$(echo "$line" | cut -d ' ' -f 3)" 2>&1 </dev/null); break ;;
    esac
  done <"$work/forwarded"
  kill "$watchdog" "$forwarder" 2>/dev/null
  wait "$watchdog" "$forwarder" 2>/dev/null
  forwarder=''
  [ "$(echo "$said" | fingerprints)" = "$wanted" ]
}

# Pods come and go meanwhile, so each call lists them again.
all_have_tokens() {
  pod='the list of pods' said='kubectl has failed'
  present=$(pods "$@") || return
  [ -n "$present" ] || fail "no pod uses the Secret $secret: check its name and the namespace, or start the pods first"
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
  all_have_tokens "$@" || { deliver "$@"; echo "waiting for $pod and any others to have $wanted"; }
  end=$(($(date +%s) + ${TIMEOUT:-900}))
  until all_have_tokens "$@"; do
    [ "$(date +%s)" -lt $end ] || fail "stopped at $pod, which should have $wanted, but says: $said
The cluster still works. Repair or restart what is named here, and run this again."
    sleep 2
  done
  echo "all pods have $wanted"
}

field() { echo "$stored" | sed -n "s/^$1=//p"; }
nth_token() { echo "$tokens" | tr -s ', \t\r' '\n' | grep . | sed -n "$1p"; }

# With the version that this run has last seen, the change fails if somebody else has made one.
patch_secret() {
  annotation=$1 data=$2
  shift 2
  # Not as an argument, which other users of this machine could see.
  version=$(printf '{"metadata": {"resourceVersion": "%s", "annotations": {"cluster-rotation": %s}}, "stringData": {%s}}' \
    "$version" "$annotation" "$data" |
    kubectl "$@" patch secret "$secret" --type merge --patch-file /dev/stdin -o 'jsonpath={.metadata.resourceVersion}')
}

stored=$(kubectl "$@" get secret "$secret" -o "jsonpath=version={.metadata.resourceVersion}{'\n'}plan={.metadata.annotations.cluster-rotation}")
# The plan has the fingerprints of the old and the new token, while a rotation is unfinished.
version=$(field version) plan=$(field plan)
for key in token CLUSTER_TOKEN ''; do
  [ -n "$key" ] || fail "the Secret $secret has neither the key token nor CLUSTER_TOKEN"
  tokens=$(kubectl "$@" get secret "$secret" -o "go-template={{with .data.$key}}{{base64decode .}}{{end}}")
  [ -z "$tokens" ] || break
done
# Pods may differ at first. Once they agree, all sign with the first token, and need no other.
finish_round "$@"
first=$(nth_token 1) second=$(nth_token 2)
case $wanted in
  "$plan") rounds="$second,$first $second" ;;
  "${plan#*,},${plan%,*}") rounds=$first ;;
  "${plan#*,}") rounds='' ;;
  *)
    new=$(cluster token new)
    rounds="$first,$new $new,$first $new"
    plan=$(CLUSTER_TOKEN=$first,$new cluster token show | fingerprints)
    ;;
esac
for tokens in $rounds; do
  patch_secret "\"$plan\"" "\"$key\": \"$tokens\"" "$@"
  finish_round "$@"
done
patch_secret null '' "$@"
echo "the token is rotated"
