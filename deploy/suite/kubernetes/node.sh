#!/usr/bin/env bash
# The first process in the namespaces of isolate.sh: node.sh WORK AGENT WALLET COMMAND...
# It starts a cluster of one node, which has no route out, and runs the command with a `kubectl` that leads there.
set -euo pipefail
[ $$ = 1 ] || { echo "this would change the machine: run isolate.sh instead" >&2; exit 1; }
here=$(dirname "$(realpath "$0")")
work=$1 agent=$(realpath "$2") wallet=$(realpath "$3")
shift 3
address=10.244.0.1 services=10.96.0.0/16

eventually() {
  local end=$((SECONDS + 180))
  until "$@" >/var/log/last.log 2>&1; do
    [ $SECONDS -lt $end ] || { tail -n 8 /var/log/*.log; echo "the node has not started: \`$*\` fails"; exit 1; }
    sleep 1
  done
}

start() { "$@" >"/var/log/$1.log" 2>&1 & }

# This also hides the sockets of the machine's own containerd and Docker.
make_directories() {
  local dir
  for dir in /run /var/lib /var/log; do mount --no-mtab -t tmpfs -o mode=755 node $dir; done
  mount -t tmpfs node /dev/shm
  mount --make-rshared /
  mkdir -p /run/node/{addresses,bin,cni,plugins,sysctl}
  mkdir -m 1777 /var/lib/tmp
  ln -s "$agent" /run/node/bin/cluster
  ln -s "$agent-durable" /run/node/bin/cluster-durable
  export PATH=/run/node/bin:$PATH HOME=/run/node KUBECONFIG=/run/node/kubeconfig TMPDIR=/var/lib/tmp
  export NODE_ADDRESS=$address NODE_ENTER=$work/enter
  declare -p PATH HOME KUBECONFIG TMPDIR NODE_ADDRESS NODE_ENTER >/run/node/environment
}

# The kubelet insists on these values, which hold for the whole machine. So it is shown copies that have them.
protect_kernel_settings() {
  local setting copy dir
  for dir in /proc/sys/{fs,kernel,vm}; do mount --bind -o ro "$dir" "$dir"; done
  for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
    kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
    copy=/run/node/sysctl/$(basename "$setting")
    echo "${setting#*=}" >"$copy"
    mount --bind "$copy" "/proc/sys/${setting%=*}"
  done
}

make_network() {
  ip link set lo up
  # A bridge without an address of its own takes that of a port, and changes it when that pod goes.
  ip link add pods address 02:00:00:00:00:01 up type bridge
  ip address add $address/24 dev pods
  ip route add $services dev pods
  echo 1 | tee /proc/sys/net/ipv4/ip_forward >/proc/sys/net/bridge/bridge-nf-call-iptables
  ln -s "$CNI_PATH"/{bridge,host-local,loopback} /run/node/plugins
  install "$here/addresses.sh" /run/node/plugins/addresses
  cat >/run/node/cni/pods.conflist <<CONFIG
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "pods", "hairpinMode": true,
  "ipam": { "type": "addresses", "subnet": "${address%.1}.0/24", "routes": [{ "dst": "0.0.0.0/0" }] }
}] }
CONFIG
  echo "nameserver $address" >/run/node/resolv.conf
  # A link into /run leads nowhere now.
  resolv=$(realpath -m /etc/resolv.conf)
  [[ -e $resolv || $resolv != /run/* ]] || install -D /dev/null "$resolv"
  mount --bind /run/node/resolv.conf /etc/resolv.conf
}

# One certificate serves the API server and the kubelet, as server, client and authority.
make_credentials() {
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /O=system:masters/CN=node -keyout node.key -out node.crt \
    -addext subjectAltName=IP:$address 2>/var/log/openssl.log
  kubectl config set-cluster node --server https://$address:6443 --certificate-authority "$PWD/node.crt" --embed-certs
  kubectl config set-credentials node --client-certificate "$PWD/node.crt" --client-key "$PWD/node.key" --embed-certs
  kubectl config set-context node --cluster node --user node
  kubectl config use-context node
} >/dev/null

start_control_plane() {
  start etcd --data-dir /var/lib/etcd
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address \
    --tls-cert-file node.crt --tls-private-key-file node.key --client-ca-file node.crt \
    --kubelet-client-certificate node.crt --kubelet-client-key node.key --kubelet-preferred-address-types InternalIP \
    --service-account-issuer node --service-account-key-file node.crt --service-account-signing-key-file node.key \
    --service-cluster-ip-range $services --admission-control-config-file "$here/admission.yaml"
  eventually kubectl get --raw /readyz
  start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
    --flex-volume-plugin-dir /var/lib/volume-plugins --root-ca-file node.crt
  start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
}

start_containerd() {
  start containerd --config "$here/containerd.toml"
  eventually ctr version
  bash "$here/images.sh" "$agent" "$wallet"
}

start_node() {
  {
    cat "$here/kubelet.yaml"
    echo "cgroupRoot: /$(basename "$work")"
    echo "clusterDNS: [$address]"
    echo "maxOpenFiles: $(ulimit -Hn)"
  } >kubelet.yaml
  start kubelet --config kubelet.yaml --kubeconfig kubeconfig --hostname-override node --node-ip $address
  eventually kubectl get node node
  # The size of the table of connections is a setting of the whole machine.
  start kube-proxy --kubeconfig kubeconfig --hostname-override node --conntrack-max-per-core 0 --oom-score-adj 0
  start coredns -conf "$here/Corefile"
  eventually kubectl wait --for condition=Ready node/node
  eventually getent hosts kubernetes.default.svc.cluster.local
}

# No provisioner runs, so claims choose among these. Each is used once.
make_volumes() {
  local number
  for number in $(seq 60); do
    mkdir -p "/var/lib/volumes/$number"
    sed "s/NUMBER/$number/" "$here/volume.yaml"
  done | kubectl create -f - >/dev/null
}

make_directories
protect_kernel_settings
make_network
pushd /run/node >/dev/null
make_credentials
start_control_plane
start_containerd
start_node
make_volumes
popd >/dev/null
echo "a node of $(kubelet --version) is ready after $SECONDS s; \`$NODE_ENTER COMMAND\` runs a command there"
# Not by `exec`: the first process must collect the orphans.
"$@" &
wait $!
