#!/bin/sh
# Announces a service for as long as it is healthy. Run it beside the service: announce.sh IP:PORT
# The key is set every second, so it returns after a restart of the agent, and expires if this script dies.
set -u
while :; do
  curl -gfs --noproxy '*' -m 1 -o /dev/null "http://$1/health" && cluster kv set "web/$1=$1" --ttl 3s
  sleep 1
done
