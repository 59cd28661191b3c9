#!/usr/bin/env bash
# Takes the README's picture: the status page of the demo's cluster, after one agent was killed and one has left.
# Usage: docs/dev/status-page.sh [AGENT]
# AGENT is target/release/cluster by default. Needs chromium, chromedriver, curl and jq, which .ci/tools installs.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
agent=${1:-$root/target/release/cluster}
dir=$(mktemp -d)
session=

clean_up() {
  set +e
  [ -z "$session" ] || curl -s -o /dev/null -X DELETE "$session"
  kill "$demo" "$driver" 2>/dev/null
  wait
  rm -rf "$dir"
}

# Runs a command until it succeeds, for about a minute.
await() {
  for _ in $(seq 300); do
    "$@" && return
    sleep 0.2
  done
  echo "timed out: $*" >&2
  exit 1
}

post() { curl -fsS -H 'Content-Type: application/json' -d "$2" "$1"; }

shows_members() {
  post "$session/execute/sync" '{"script": "return document.body.innerText", "args": []}' |
    jq -e '.value | contains("n5") and (contains("Asking the agent") or contains("connecting") | not)' >/dev/null
}

"$agent" demo --keep >"$dir/demo" &
demo=$!
chromedriver --port=0 >"$dir/driver" &
driver=$!
trap clean_up EXIT

await grep -qs 'until you press Ctrl-C' "$dir/demo"
page=$(grep -m 1 -o 'http://[^ ]*' "$dir/demo")
await grep -qs 'successfully on port' "$dir/driver"
sessions=http://127.0.0.1:$(sed -n 's/.*successfully on port \([0-9]*\).*/\1/p' "$dir/driver")/session

flags=(--headless --disable-gpu --disable-background-networking --hide-scrollbars "--user-data-dir=$dir/profile")
# Chromium's sandbox does not run as root.
[ "$(id -u)" != 0 ] || flags+=(--no-sandbox)
options='{args: $ARGS.positional, mobileEmulation: {deviceMetrics: {width: 1100, height: 456, mobile: false}}}'
wanted=$(jq -n "{capabilities: {alwaysMatch: {\"goog:chromeOptions\": $options}}}" --args -- "${flags[@]}")
session=$sessions/$(post "$sessions" "$wanted" | jq -r .value.sessionId)

post "$session/url" "{\"url\": \"$page\"}" >/dev/null
await shows_members
curl -fsS "$session/screenshot" | jq -r .value | base64 -d >"$dir/page.png"
mv "$dir/page.png" "$root/docs/status-page.png"
