#!/usr/bin/env bash
# Compares an agent's answers with its OpenAPI description: check.sh AGENT [ARGUMENTS OF `schemathesis run`]
# Needs schemathesis (`pip install schemathesis`), curl, ip, and user namespaces.
set -euo pipefail
# The agents get a network of their own, and end with this script.
[ $$ = 1 ] || exec unshare --map-root-user --net --pid --fork --kill-child bash "$0" "$@"
ip link set lo up
here=$(cd "$(dirname "$0")" && pwd)
agent=$(realpath "$1")
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

unset "${!CLUSTER_@}"
CLUSTER_TOKEN=$("$agent" token new)
export CLUSTER_TOKEN CLUSTER_LOG=error CLUSTER_ADMIN_ROLE=operate no_proxy=127.0.0.1
"$agent" agent --name n1 --bind 127.0.0.1:7001 --admin 127.0.0.1:8001 --metrics 127.0.0.1:9001 --roster n1 --state n1.json --zone a &>n1.log &
"$agent" agent --name n2 --bind 127.0.0.1:7002 --admin 127.0.0.1:8002 --join 127.0.0.1:7001 >/dev/null &
curl -fs --retry 30 --retry-delay 1 --retry-all-errors -o /dev/null http://127.0.0.1:8002/readyz || { cat n1.log; exit 1; }
"$agent" kv set web/a=1 --admin 127.0.0.1:8002

export SCHEMATHESIS_HOOKS=hooks PYTHONPATH=$here PYTHONDONTWRITEBYTECODE=1
timeout 600 schemathesis --config-file "$here/schemathesis.toml" run http://127.0.0.1:8001/openapi.json "$@"
