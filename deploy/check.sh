#!/usr/bin/env bash
# Checks the files here with the tools that this machine has, in less than a minute: check.sh [path of the binary `cluster`]
# It starts agents, Prometheus and, as root, a container with systemd. All use loopback only and are gone at the end.
set -uo pipefail
cluster=${1:+$(realpath "$1")}
cd "$(dirname "$0")" || exit
cluster=${cluster:-$(realpath -q "$(command -v ../target/release/cluster cluster | head -1)")}
work=$(mktemp -d)
pids=()
passed=0 failed=0 skipped=0

cleanup() {
  {
    for pid in "${pids[@]}"; do kill -KILL "$pid"; done
    wait
  } 2>/dev/null
  rm -rf "$work"
}
trap cleanup EXIT
trap exit INT TERM

# check NAME COMMAND...: shows the output of the command only if it fails.
check() {
  local name=$1 output
  shift
  if output=$("$@" 2>&1); then
    passed=$((passed + 1))
    echo "ok    $name"
  else
    failed=$((failed + 1))
    printf 'FAIL  %s\n%s\n' "$name" "$output"
  fi
}

# able NAME TOOL...: whether the tools that a check needs are installed.
able() {
  local name=$1 tool
  shift
  for tool in "$@"; do
    if ! command -v "$tool" >/dev/null; then
      skipped=$((skipped + 1))
      echo "skip  $name: there is no ${tool:-binary \`cluster\`}"
      return 1
    fi
  done
}

# within SECONDS COMMAND...: until it succeeds.
within() {
  local end=$((SECONDS + $1))
  shift
  until "$@"; do
    [ $SECONDS -lt $end ] || { echo "timed out: $*"; return 1; }
    sleep 0.2
  done
}

# --- systemd

unit_is_valid() {
  sed "s,/usr/bin/cluster,$cluster," systemd/cluster-agent.service >"$work/cluster-agent.service"
  local said
  # It exits with 0 even when it warns.
  said=$(timeout 20 systemd-analyze verify --recursive-errors=no "$work/cluster-agent.service" 2>&1)
  echo "$said"
  [ -z "$said" ]
}

container() {
  timeout -s KILL 60 systemd-nspawn --quiet --directory="$work/root" --bind-ro=/usr --bind-ro="$cluster:/cluster" --register=no --keep-unit \
    --private-network --resolv-conf=off --console=pipe "$@" </dev/null 2>&1
}

# A root directory for the container, which shares this machine's /usr.
make_root() {
  local root=$work/root
  mkdir -p "$root"/{etc/cluster,etc/systemd/system,usr,var,root} && cp /etc/os-release "$root/etc" || return
  # Without this file it would be a first boot, which enables every service of this machine.
  : >"$root/etc/machine-id"
  for dir in bin sbin lib lib64; do [ ! -L /$dir ] || ln -s usr/$dir "$root/$dir"; done
  printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' >"$root/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$root/etc/group"
  printf 'passwd: files systemd\ngroup: files systemd\n' >"$root/etc/nsswitch.conf"
  sed 's,/usr/bin/cluster,/cluster,' systemd/cluster-agent.service >"$root/etc/systemd/system/cluster-agent.service"
  sed 's/^#CLUSTER_BIND=.*/CLUSTER_BIND=127.0.0.1:7946/; s/^#CLUSTER_METRICS=.*/CLUSTER_METRICS=127.0.0.1:8002/; /^CLUSTER_JOIN/d' systemd/agent.env >"$root/etc/cluster/agent.env"
  "$cluster" pki init "$work/node" --cluster test && "$cluster" pki issue "$work/node" --name node && cp "$work"/node/{ca.crt,node.crt,node.key} "$root/etc/cluster"
  cat >"$root/etc/systemd/system/try.service" <<'UNIT'
[Unit]
Wants=systemd-journald.service dbus.service
After=systemd-journald.service dbus.service
[Service]
Type=oneshot
ExecStart=/bin/bash -ex /root/try
StandardOutput=file:/root/said
StandardError=file:/root/said
ExecStopPost=/bin/systemctl --no-block poweroff
UNIT
  cat >"$root/root/try" <<'TRY'
export CLUSTER_ADMIN=/run/cluster/admin
state() { systemctl show -P "$1" cluster-agent; }
trap 'journalctl -u cluster-agent --no-pager | tail -n 20' ERR
systemctl start cluster-agent
/cluster health
systemctl reload cluster-agent
[ "$(state ActiveState)" = active ]
kill -KILL "$(state MainPID)"
sleep 3
/cluster health
[ "$(state NRestarts)" = 1 ]
/cluster leave
sleep 2
[ "$(state ActiveState) $(state Result)" = "inactive success" ]
systemctl restart cluster-agent
systemctl stop cluster-agent
[ "$(state Result)" = success ]
# With only a token, and an address that comes after the start.
rm /etc/cluster/{ca.crt,node.crt,node.key}
echo "CLUSTER_TOKEN=$(/cluster token new)" >/etc/cluster/agent.env
systemctl start --no-block cluster-agent
timeout 10 sh -c 'until journalctl -u cluster-agent | grep -q "waiting for the network"; do sleep 0.2; done'
ip link add eth0 up type bridge
ip addr add 10.77.0.1/16 dev eth0
systemctl start cluster-agent
/cluster members | grep -F 10.77.0.1:7946
# The service socket is set up once, and tried after the next boot.
echo CLUSTER_BIND=127.0.0.1:7946 >>/etc/cluster/agent.env
groupadd --system cluster-services
install -D -m 644 /root/service-socket.conf -t /etc/systemd/system/cluster-agent.service.d/
mv /root/try-after-reboot /root/try
touch /root/done
TRY
  cp systemd/service-socket.conf "$root/root"
  cat >"$root/root/try-after-reboot" <<'TRY'
export CLUSTER_ADMIN=/run/cluster/service
as_nobody() { setpriv --reuid nobody --regid nogroup --groups "$@"; }
trap 'journalctl -u cluster-agent --no-pager | tail -n 20' ERR
for verb in start restart; do
  systemctl $verb cluster-agent
  as_nobody cluster-services /cluster kv set a=1
done
as_nobody nogroup /cluster kv set a=1 2>&1 | grep 'is restricted'
as_nobody cluster-services /cluster members --admin /run/cluster/admin 2>&1 | grep 'is restricted'
touch /root/done
TRY
}

unit_runs() {
  rm -f "$work"/root/root/{done,said}
  container --boot -- --unit=try.service >/dev/null
  [ -e "$work/root/root/done" ] || { cat "$work/root/root/said"; return 1; }
}

if able "systemd: the unit is valid" "$cluster" systemd-analyze; then
  check "systemd: the unit is valid" unit_is_valid
  check "systemd: the unit is hardened" timeout 20 systemd-analyze security --offline=true --threshold=15 "$work/cluster-agent.service"
fi
if able "systemd: the agent runs as a service" "$cluster" systemd-nspawn ip; then
  if make_root >/dev/null 2>&1 && container /bin/true >/dev/null; then
    check "systemd: the agent runs as a service" unit_runs
    check "systemd: the service socket works after a reboot" unit_runs
  else
    skipped=$((skipped + 1))
    echo "skip  systemd: the agent runs as a service: no container can be started here, which needs root"
  fi
fi

# --- Debian

# Built, installed into a root of its own, tried, removed, and purged.
package_works() {
  local package root=$work/debian
  # The usual level of compression takes half of this script's time.
  package=$(DPKG_DEB_COMPRESSOR_LEVEL=0 bash debian/build.sh "$cluster" "$work") || return
  mkdir -p "$root"/var/lib/dpkg/{info,updates,triggers} && touch "$root"/var/lib/dpkg/{status,available} || return
  in_root() { dpkg --root="$root" --log=/dev/null --force-not-root,depends,bad-path,script-chrootless "$@"; }
  in_root --install "$package" || return
  "$root/usr/bin/cluster" --version && zcat "$root/usr/share/man/man1/cluster-agent.1.gz" | grep -q CLUSTER_ADVERTISE || return
  [ -s "$root/usr/lib/systemd/system/cluster-agent.service" ] && [ -s "$root/usr/share/bash-completion/completions/cluster" ] || return
  in_root --remove cluster-agent && [ ! -e "$root/usr/bin/cluster" ] && [ -e "$root/etc/cluster/agent.env" ] || return
  in_root --purge cluster-agent && [ ! -e "$root/etc/cluster/agent.env" ] || return
  # Beside graphviz, whose program it leaves alone.
  mkdir -p "$root/usr/bin" && echo graphviz >"$root/usr/bin/cluster" && in_root --install "$package" || return
  "$root/usr/bin/cluster-fabric" --version && in_root --purge cluster-agent && grep -qx graphviz "$root/usr/bin/cluster"
}

able "debian: the package is built, installed and removed" "$cluster" dpkg-deb dpkg gzip &&
  check "debian: the package is built, installed and removed" package_works

# --- Docker, Kubernetes

compose() { CLUSTER_TOKEN=token DATABASE_PASSWORD=password timeout 20 docker-compose -f compose/compose.yaml config --quiet; }
able "docker: the Compose file" docker-compose && check "docker: the Compose file" compose
able "docker: hadolint" hadolint && check "docker: hadolint" timeout 20 hadolint docker/Dockerfile

make_secret() {
  local script=$PWD/kubernetes/secret.sh
  mkdir "$work/bin" && ln -s "$cluster" "$work/bin/cluster" && cd "$work" || return
  secret() { PATH=$work/bin:$PATH timeout 20 sh "$script" "$@" >secret.yaml; }
  secret 3 && grep -q 'cluster-2.key: .' secret.yaml && "$cluster" pki show keys/cluster-2.crt | grep -F cluster://prod/ || return
  secret 1 other test && "$cluster" pki show other/cluster-0.crt | grep -F cluster://test/ && ! secret 1 other prod
}

# base_has BASE WORKLOADS OBJECT...: the base makes these objects, and each workload is a cluster of its namespace.
base_has() {
  local built
  built=$(timeout 20 kubectl kustomize "kustomize/$1") || return
  diff <(sed -n 's/^kind: //p; s/^  name: //p' <<<"$built" | paste -d / - - | sort) <(printf '%s\n' "${@:3}" | sort) &&
    [ "$(grep -A 3 'name: CLUSTER_CLUSTER$' <<<"$built" | grep -c 'fieldPath: metadata.namespace$')" = "$2" ]
}

able "kubernetes: the manifests fit the schema" kubernetes-validate &&
  check "kubernetes: the manifests fit the schema" timeout 60 kubernetes-validate --strict kubernetes/*.yaml
able "kubernetes: the secret" "$cluster" kubectl && check "kubernetes: the secret" make_secret
able "kubernetes: the scripts, with a stand-in for kubectl" "$cluster" iconv &&
  check "kubernetes: the scripts, with a stand-in for kubectl" timeout 120 bash suite/scripts.sh "$cluster"
if able "kubernetes: the bases for Kustomize" kubectl; then
  check "kubernetes: the base for agents" base_has agents 2 {Deployment,Service,PodDisruptionBudget}/cluster {StatefulSet,Service,PodDisruptionBudget}/voter
  check "kubernetes: the base for a service" base_has service 1 {Deployment,Service,PodDisruptionBudget}/service
fi

# --- Shell

able "shell: shellcheck" shellcheck && check "shell: shellcheck" timeout 60 shellcheck kubernetes/*.sh suite/*.sh suite/kubernetes/*.sh

# --- Python

python=(recipes/cluster_lock.py ../bench/leader/handover.py ../crates/cluster-agent/tests/idle/*.py)
python+=(../crates/cluster-agent/tests/{programs/shared_lock,openapi/clients/call}.py)
able "python: ruff" ruff && check "python: ruff" ruff check --no-cache --target-version py310 "${python[@]}" ../crates/cluster-agent/tests/openapi
able "python: mypy" mypy && check "python: mypy" timeout 120 mypy --strict --cache-dir /dev/null "${python[@]}"

# --- Prometheus, Grafana

if able "prometheus: rules and their tests" promtool; then
  check "prometheus: rules" timeout 20 promtool check rules prometheus/alerts.yml
  check "prometheus: tests of the rules" timeout 60 promtool test rules prometheus/alerts_test.yml
fi

# No agent serves shards. A test of the agent's crate runs those queries against the wallet.
expressions() { jq -r '.. | .expr? // empty' grafana/cluster.json | grep -v 'cluster_shard\|cluster_durable_' | sed 's/[$]job/cluster/g; s/[$]__rate_interval/10s/g'; }
query() { curl -sS -m 5 "http://$prometheus/api/v1/query" --data-urlencode "query=$1"; }
has_result() { query "$1" | jq -e '.data.result | length > 0' >/dev/null; }

# Three agents, with their admin addresses in `admin`, and a Prometheus that scrapes them every second.
start_all() {
  local node line join=()
  "$cluster" pki init "$work/pki" --cluster test >/dev/null || return
  for node in n1 n2 n3; do
    "$cluster" agent --name $node --bind 127.0.0.1:0 --admin 127.0.0.1:0 --admin-role operate --roster n1,n2,n3 --profile local --pki "$work/pki" --events json "${join[@]}" >"$work/$node" 2>&1 &
    pids+=($!)
    within 10 grep -qs '"event":"ready"' "$work/$node" || { cat "$work/$node"; return 1; }
    line=$(grep -m1 '"event":"ready"' "$work/$node")
    admin+=("$(jq -r .admin <<<"$line")")
    join=(--join "$(jq -r .bind <<<"$line")")
  done
  sed 's/for: .*/for: 2s/' prometheus/alerts.yml >"$work/alerts.yml"
  cat >"$work/prometheus.yml" <<CONFIG
global: { scrape_interval: 1s, evaluation_interval: 1s }
rule_files: [alerts.yml]
scrape_configs:
  - { job_name: cluster, static_configs: [{ targets: ["${admin[0]}", "${admin[1]}", "${admin[2]}"] }] }
CONFIG
  prometheus --config.file="$work/prometheus.yml" --storage.tsdb.path="$work/data" --web.listen-address="$prometheus" >"$work/prometheus.log" 2>&1 &
  pids+=($!)
  within 20 has_result 'count(cluster_ready == 1 and cluster_voters_answering == 3) == 3' 2>/dev/null || { tail -n 5 "$work/prometheus.log"; return 1; }
}

metrics_are_valid() {
  local address
  for address in "${admin[@]}"; do
    curl -sS -m 5 "http://$address/metrics" | tee "$work/metrics" | promtool check metrics || return
  done
}

metrics_exist() {
  local name missing=0
  for name in $({ expressions; grep -v '^ *#' prometheus/alerts.yml; } | grep -o 'cluster_[a-z_]*' | sed 's/_bucket$//' | sort -u); do
    case $name in
      # No agent serves shards, so these have no series here. Tests compare the manual with the code.
      cluster_shard* | cluster_durable_*) grep -q "^| .$name. |" ../docs/reference/metrics.md ;;
      *) grep -q "^# TYPE $name " "$work/metrics" ;;
    esac || { echo "there is no metric $name"; missing=1; }
  done
  return $missing
}

# An expression that ends in `> 0` may be empty.
queries_answer() {
  local expression end=$((SECONDS + 4))
  while [ $SECONDS -lt $end ]; do
    "$cluster" request n2 hello --admin "${admin[0]}" && "$cluster" send n2 hello --admin "${admin[0]}" || return
  done >/dev/null
  while read -r expression; do
    query "$expression" | jq -e --arg e "$expression" '.status == "success" and (.data.result | length > 0 or ($e | endswith("> 0")))' >/dev/null ||
      { echo "$expression"; query "$expression"; return 1; }
  done < <(expressions)
}

no_alert_is_active() {
  query ALERTS
  ! has_result ALERTS
}

crash_raises_alert() {
  kill -KILL "${pids[2]}"
  within 15 has_result 'ALERTS{alertname="ClusterMemberFailed",alertstate="firing"}'
  query ALERTS
  has_result 'ALERTS{alertname="ClusterMemberFailed",alertstate="firing"}' && ! has_result 'ALERTS{alertname!~"ClusterMemberFailed|ClusterVoterMissing",alertstate="firing"}' &&
    within 15 has_result 'ALERTS{alertname="ClusterVoterMissing",alertstate="firing"}'
}

lost_majority_pages() {
  kill -KILL "${pids[1]}"
  within 15 has_result 'ALERTS{alertname="ClusterVotersWithoutMajority",alertstate="firing"}'
}

if able "prometheus and grafana with three agents" "$cluster" promtool prometheus curl jq; then
  admin=() prometheus=127.0.0.1:$((20000 + RANDOM % 10000))
  if start_all >"$work/said"; then
    check "agents: promtool accepts their metrics" metrics_are_valid
    check "agents: they export every metric used here" metrics_exist
    check "grafana: every query returns data" queries_answer
    check "prometheus: a healthy cluster raises no alert" no_alert_is_active
    disown "${pids[1]}" "${pids[2]}"
    check "prometheus: a killed agent raises the right alert" crash_raises_alert
    check "prometheus: a lost majority of voters pages" lost_majority_pages
  else
    check "prometheus and grafana with three agents" grep -v . "$work/said"
  fi
fi

echo "$passed passed, $failed failed, $skipped skipped"
[ $failed = 0 ]
