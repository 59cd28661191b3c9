#!/bin/sh
# Replaces the token in a Secret, in three rounds: rotate.sh SECRET [FLAGS OF KUBECTL...]
# A round ends when every pod that uses the Secret has its tokens, or fails after TIMEOUT seconds. A run that has stopped
# leaves a working cluster, and the next one resumes it.
set -euf
secret=${1:?usage: rotate.sh SECRET [FLAGS OF KUBECTL...]}
shift
unset CLUSTER_TOKEN_FILE
# The Secret may be in any encoding, and some tools refuse bytes that their locale lacks.
export LC_ALL=C
work=$(mktemp -d)
forwarder='' delivered='' reported=''
trap 'rm -r "$work"; [ -z "$forwarder" ] || kill "$forwarder" 2>/dev/null' EXIT
# A second signal must not end the clean-up.
trap 'trap "" INT TERM HUP; fail "interrupted: run this again to resume"' INT TERM HUP
mkfifo "$work/forwarded"

fail() { echo "$1" >&2; exit 1; }
fingerprints() { sed -n 's/^token \([^ ]*\) .*/\1/p' | paste -s -d , -; }
# No program gets a token as an argument, which other users of this machine could see.
fingerprints_of() { shown=$(CLUSTER_TOKEN=$1 cluster token show) && echo "$shown" | fingerprints; }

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

unfinished='status.phase!=Succeeded,status.phase!=Failed'
pods() {
  files='{.spec.volumes[*].secret.secretName} {.spec.volumes[*].projected.sources[*].secret.name}'
  users_of pods "$files $(variables_of .spec)" "$@" --field-selector "$unfinished"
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
  reported=$(echo "$said" | fingerprints)
  [ "$reported" = "$wanted" ]
}

# Pods come and go meanwhile, so each call lists them again.
all_have_tokens() {
  pod='the list of pods' said='kubectl has failed' reported=''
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
  # Before a rotation, a pod that reports no tokens has other trouble, which is no reason to restart the rest.
  if [ "$delivered" = "$wanted" ] || [ -z "$plan$reported" ]; then return; fi
  delivered=$wanted
  for name in $(pods "$@"); do
    kubectl "$@" annotate --overwrite pod "$name" "cluster-tokens=$wanted" >/dev/null || true
  done
  deployments=$(users_of deployments "$(variables_of .spec.template.spec)" "$@")
  for name in $deployments; do kubectl "$@" rollout restart deployment "$name"; done
}

finish_round() {
  reached=''
  all_have_tokens "$@" || { deliver "$@"; echo "waiting for $pod and any others to have $wanted"; }
  end=$(($(date +%s) + ${TIMEOUT:-900}))
  until all_have_tokens "$@"; do
    [ "$(date +%s)" -lt $end ] || fail "stopped at $pod, which should have $wanted, but says: ${said%%; is this its admin address*}
$(kubectl "$@" get pod "$pod" 2>/dev/null)
The cluster still works. Repair or restart what is named here, and run this again."
    deliver "$@"
    sleep 2
  done
  echo "all pods have $wanted"
}

field() { echo "$stored" | sed -n "s/^$1=//p"; }

# The known tokens that have these fingerprints, with commas between them.
tokens_with() {
  for fingerprint in $(echo "$1" | tr , ' '); do echo "$known" | sed -n "s/^$fingerprint=//p"; done | paste -s -d , -
}

# With the version that this run has last seen, the change fails if somebody else has made one.
patch_secret() {
  annotation=$1 data=$2
  shift 2
  version=$(printf '{"metadata": {"resourceVersion": "%s", "annotations": {"cluster-rotation": %s}}, "stringData": {%s}}' \
    "$version" "$annotation" "$data" |
    kubectl "$@" patch secret "$secret" --type merge --patch-file /dev/stdin -o 'jsonpath={.metadata.resourceVersion}')
}

stored=$(kubectl "$@" get secret "$secret" -o "jsonpath=version={.metadata.resourceVersion}{'\n'}plan={.metadata.annotations.cluster-rotation}")
# The plan has the fingerprints of the old and the new token, while a rotation is unfinished.
version=$(field version) plan=$(field plan)
key=''
for name in token CLUSTER_TOKEN; do
  # Into a file, because UTF-16 has zeros, which a variable cannot hold.
  kubectl "$@" get secret "$secret" -o "go-template={{with .data.$name}}{{base64decode .}}{{end}}" >"$work/$name"
  [ -s "$work/$name" ] || continue
  [ -z "$key" ] || fail "the Secret $secret has both token and CLUSTER_TOKEN, and one would stay behind: let all pods use one, and remove the other"
  key=$name
done
[ -n "$key" ] || fail "the Secret $secret has neither the key token nor CLUSTER_TOKEN"

# Only `cluster` decides which tokens count, and in which order. It reads a file and a variable differently.
with_variable=$(users_of pods "$(variables_of .spec)" "$@" --field-selector "$unfinished")
if [ -n "$with_variable" ]; then
  shown=$(CLUSTER_TOKEN=$(tr '\000' '?' <"$work/$key") cluster token show)
else
  shown=$(cluster token show --token-file "$work/$key")
fi || fail "agents refuse the key $key of the Secret $secret, so nothing was changed"
wanted=$(echo "$shown" | fingerprints)
[ -n "$wanted" ] || fail "\`cluster token show\` has printed no fingerprint: is \`cluster\` another program here?"
# All that looks like a token, also in comments. Only those with a wanted fingerprint are ever written.
found=$(tr -d '\000' <"$work/$key" | tr '[:upper:]' '[:lower:]' | tr -c 'a-z0-9_' '\n' | grep -o 'clt1_[0-9a-f]\{72\}' | sort -u)
rm "$work/token" "$work/CLUSTER_TOKEN"
new=$(cluster token new)
known=$(for token in $found $new; do echo "$(fingerprints_of "$token" 2>/dev/null)=$token"; done)

# Pods may differ at first. Once they agree, all sign with the first token, and need no other.
finish_round "$@"
from=${plan%,*} to=${plan#*,}
case $wanted in
  "$from,$to") rounds="$to,$from $to" ;;
  "$to,$from") rounds=$to ;;
  "$to") rounds='' ;;
  *)
    from=${wanted%%,*}
    to=$(fingerprints_of "$new")
    plan=$from,$to rounds="$from,$to $to,$from $to"
    ;;
esac
for wanted in $rounds; do
  tokens=$(tokens_with "$wanted")
  [ "$(fingerprints_of "$tokens")" = "$wanted" ] || fail "the tokens $wanted were not found, so the Secret $secret stays as it is"
  patch_secret "\"$plan\"" "\"$key\": \"$tokens\"" "$@"
  finish_round "$@"
done
patch_secret null '' "$@"
echo "the token is rotated"
