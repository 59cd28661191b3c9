#!/usr/bin/env bash
# A CNI plugin that gives out addresses in turn, as host-local does. If a file in /run/node/addresses has the name of the
# pod's namespace, the pod gets the address in that file instead.
set -euo pipefail
[[ $CNI_ARGS =~ K8S_POD_NAMESPACE=([^;]+) ]]
chosen=/run/node/addresses/${BASH_REMATCH[1]} last=/var/lib/cni/networks/pods/last_reserved_ip.0
exec 3</run/node/addresses
flock 3
[[ $CNI_COMMAND = ADD && -e $chosen ]] || exec "$CNI_PATH/host-local"
# Otherwise it would go on from the chosen address, and give other pods those that a scenario has freed.
turn=$(cat "$last")
CNI_ARGS="$CNI_ARGS;IP=$(cat "$chosen")" "$CNI_PATH/host-local"
printf %s "$turn" >"$last"
rm "$chosen"
