#!/bin/sh
# Announces a service for as long as it is healthy. Run it beside the service: announce.sh IP:PORT
# The key is set every second, so it returns after a restart of the agent, and expires if this script dies.
set -u
if ! printf '%s\n' "${1-}" | grep -Eqx '([0-9.]+|\[[0-9a-fA-F:]+\]):[0-9]+'; then
  echo "usage: announce.sh IP:PORT, such as 10.0.0.5:8080 or [fd00::5]:8080; backends.sh takes no host names" >&2
  exit 2
fi
while :; do
  curl -gfs --noproxy '*' -m 1 -o /dev/null "http://$1/health" && cluster kv set "web/$1=$1" --ttl 3s
  sleep 1
done
