#!/bin/sh
# Reloads HAProxy, and succeeds only once it has a new worker: reload.sh PID_FILE -f FILE...
set -eu
master=$(cat "$1")
shift
checked=$(haproxy -c "$@" 2>&1) || { printf '%s\n' "$checked" >&2; exit 1; }

before=$(pgrep -P "$master" || true)
# HAProxy drops a signal that comes while it is still loading.
for _ in $(seq 30); do
  kill -USR2 "$master"
  sleep 1
  if pgrep -P "$master" | grep -qvxF "$before"; then exit 0; fi
done
echo "HAProxy (process $master) has started no new worker in 30 s: see its log" >&2
exit 1
