#!/usr/bin/env bash
# Stands in for kubectl in scripts.sh, with one Secret and one pod in the directory STATE. The pod is a real agent.
# It notes in the file `faults` every write that an agent refuses, or that would split a cluster.
set -euo pipefail
cd "$STATE"

fault() { echo "$1" | tee -a faults >&2; }
fingerprints() { sed -n 's/^token \([^ ]*\) .*/\1/p'; }
key() { if [ "$(<use)" = file ]; then echo token; else echo CLUSTER_TOKEN; fi; }
in_pod() { cluster health --admin "$PWD/admin" | fingerprints; }

stop_pod() {
  kill -KILL "$(<pid)" 2>/dev/null || true
  rm -f pid admin events
}

# Returns when the agent is ready, or fails after 10 s.
start_pod() {
  if [ "$(<use)" = file ]; then
    cp token mounted
    export CLUSTER_TOKEN_FILE=$PWD/mounted
  else
    CLUSTER_TOKEN=$(<CLUSTER_TOKEN)
    export CLUSTER_TOKEN
  fi
  mkfifo events
  # In a process group of its own, it outlives the script that has restarted it. With both ends of the pipe, it needs no reader.
  set -m
  cluster agent --name pod --bind 127.0.0.1:0 --admin "127.0.0.1:0,$PWD/admin" --events json 1<>events 2>log </dev/null &
  echo $! >pid
  timeout 10 grep -m 1 '"event":"ready"' events >ready || { cat log >&2; return 1; }
}

# A pod that has the new value must get along with one that does not have it yet.
judge() {
  local before after
  before=$(in_pod)
  after=$(cluster token show --token-file "$(key)" | fingerprints) || { fault "agents refuse what was written"; return; }
  grep -qx "${before%%$'\n'*}" <<<"$after" || fault "the token that the pod signs with is gone"
  grep -qx "${after%%$'\n'*}" <<<"$before" || fault "the pod does not accept the token that signs next"
}

[ "$1" != --field-selector ] || shift 2
case $* in
  start-pod) start_pod ;;
  stop-pod) stop_pod ;;

  'get secret secret -o jsonpath='*) printf 'version=%s\nplan=%s' "$(<version)" "$(<plan)" ;;
  'get secret secret -o go-template='*) [[ $5 =~ \.data\.([A-Za-z_]+) ]] && { [ ! -e "${BASH_REMATCH[1]}" ] || cat "${BASH_REMATCH[1]}"; } ;;
  'get pods '*) if [[ $(<use) = variable || $4 = *volumes* ]]; then echo 'pod secret '; else echo 'pod '; fi ;;
  'get deployments '*) if [ "$(<use)" = variable ]; then echo 'pods secret '; else echo 'pods '; fi ;;
  'get pod pod') echo 'pod   0/1   CrashLoopBackOff' ;;
  'rollout restart deployment pods') stop_pod && start_pod ;;
  'annotate '*) [ "$(<use)" = variable ] || { cp token next && mv next mounted && cluster reload --admin "$PWD/admin"; } ;;
  'port-forward '*)
    # The cluster port takes a connection and does not answer, as kubectl does for a pod that is down.
    if [ -e crashing ]; then port='bind'; else port='admin'; fi
    [[ $(<ready) =~ \"$port\":\"([0-9.:]+) ]]
    echo "Forwarding from ${BASH_REMATCH[1]} -> 8001"
    exec tail -f /dev/null
    ;;
  'patch secret secret '*)
    form='^\{"metadata": \{"resourceVersion": "([0-9]+)", "annotations": \{"cluster-rotation": (null|"([^"]*)")}}, "stringData": \{("([A-Za-z_]+)": "([^"\[:cntrl:]]*)")?}}$'
    [[ $(cat) =~ $form ]] || { fault "the patch is not valid"; exit 1; }
    patch=("${BASH_REMATCH[@]}")
    [ "${patch[1]}" = "$(<version)" ] || { fault "the patch is for another version"; exit 1; }
    printf %s "${patch[3]}" >plan
    echo $((patch[1] + 1)) | tee version
    [ -n "${patch[4]}" ] || exit 0
    printf %s "${patch[6]}" >"${patch[5]}"
    echo >>writes
    judge
    if [ -e interrupt ]; then kill -TERM -- "-$(<group)"; fi
    ;;

  'create secret '*) ;;
  'get poddisruptionbudget '*) echo test ;;
  'get statefulset '*replicas*) echo 3 ;;
  'get statefulset '*minReadySeconds*) ;;
  'get pod voter-'*Ready*) echo True ;;
  'get pod voter-'*uid*) if [ -e "$3" ]; then echo "after-$3"; else echo "before-$3"; fi ;;
  'create --raw '*/eviction*) cat >"$(basename "$(dirname "$3")")" ;;
  *) fault "the stand-in does not know: kubectl $*"; exit 1 ;;
esac
