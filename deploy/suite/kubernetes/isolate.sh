#!/usr/bin/env bash
# Runs a command on a Kubernetes node of its own, and then removes the node: isolate.sh AGENT WALLET COMMAND...
# AGENT, AGENT-durable and WALLET are the programs for the images.
# The node has its own namespaces, so its processes, mounts and
# network end with it. Only its cgroups and one directory are outside them.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
export PATH=$PATH:/usr/sbin:/sbin CNI_PATH=${CNI_PATH:-/usr/lib/cni}

lacks=()
need() {
  local source=$1 program
  shift
  for program in "$@"; do
    command -v "$program" >/dev/null || lacks+=("$program, from $source")
  done
}
need "conda-forge's kubernetes-server" kube-apiserver kube-controller-manager kube-scheduler
need "conda-forge's kubernetes-node" kubelet kube-proxy
need "conda-forge's kubernetes-client" kubectl
need "conda-forge's etcd" etcd
need "conda-forge's coredns" coredns
need "Debian's containerd" containerd ctr
need "Debian's containernetworking-plugins" "$CNI_PATH"/{bridge,host-local,loopback}
need "Debian's iproute2" ip
need "Debian's util-linux" findmnt flock nsenter setpriv unshare
need "Debian's binutils" strip
for program in runc iptables openssl; do need "Debian's $program" $program; done
[ "$(id -u)" = 0 ] || lacks+=("the rights of root")
[ -e /sys/fs/cgroup/cpuset/cpuset.cpus ] || lacks+=("version 1 of cgroups")
[ -d /proc/sys/net/bridge ] || lacks+=("the kernel's module br_netfilter")
if [ ${#lacks[@]} -gt 0 ]; then
  printf 'the node needs %s\n' "${lacks[@]}" >&2
  exit 1
fi
[ $# -gt 0 ] || exit 0

work=$(mktemp -d -t cluster-suite-XXXXXXXX)
cgroup=$(basename "$work")
mapfile -t parents < <(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET | sed "s,\$,/$cgroup,")

remove_cgroups() {
  local parent
  for parent in "${parents[@]}"; do
    [ ! -d "$parent" ] || find "$parent" -depth -type d -delete || return
  done
}

clean_up() {
  trap '' INT TERM HUP PIPE
  set +e
  # The kernel ends all processes of a namespace with its first. Their cgroups are busy until they are gone.
  for node in $(jobs -p); do kill -KILL "$node"; done 2>/dev/null
  wait 2>/dev/null
  local end=$((SECONDS + 60))
  until remove_cgroups 2>/dev/null || [ $SECONDS -gt $end ]; do sleep 0.2; done
  rm -rf "$work"
  remove_cgroups || exit 1
}
trap clean_up EXIT
trap 'exit 1' INT TERM HUP PIPE

mkdir "${parents[@]}"
cp /sys/fs/cgroup/cpuset/cpuset.{cpus,mems} "/sys/fs/cgroup/cpuset/$cgroup"
# By default, all pods together would get as much of a busy machine as one process.
echo 8192 >"/sys/fs/cgroup/cpu/$cgroup/cpu.shares"

# In the background, because the shell would delay its traps until the command has ended.
setpriv --pdeathsig KILL unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc \
  bash "$here/node.sh" "$work" "$@" &
node=$!

cat >"$work/enter" <<ENTER
#!/bin/sh
# Runs a command on the node, in the present directory.
exec nsenter --target $node --net --mount --uts --pid=/proc/$node/ns/pid_for_children --wdns="\$PWD" \\
  bash -c '. /run/node/environment && exec "\$@"' enter "\${@:-bash}"
ENTER
chmod +x "$work/enter"
wait $node
