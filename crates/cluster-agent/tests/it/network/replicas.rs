//! Wallets on machines with several networks, or with one name and address. They share a file of SQLite, so no route to a
//! database tells them their addresses.

use std::path::Path;
use std::process::{Command, Stdio};

use cluster_testkit::internal::lan::Lan as Wires;
use outside_tools::processes::{Processes, Signal};
use serde_json::Value;

use super::lan::{ADMIN, Lan, shell};
use crate::agent::{TIMEOUT, checked, has, new_token, text, within};
use crate::durable::wallets::are_built;

struct Machines {
    lan: Lan,
    processes: Processes,
    token: String,
}

impl Machines {
    /// `setup` is a line of the shell for each machine, whose number is `$i`.
    fn new(count: usize, setup: &str) -> Option<Self> {
        let lan = are_built().then(|| Lan::new(count))?;
        for i in 1..=count {
            shell(i, &format!("i={i}; {setup}"));
        }
        let processes = Processes::new().unwrap();
        let mut init = Command::new(Path::new(env!("CARGO_BIN_EXE_cluster")).with_file_name("cluster-durable"));
        let done = init.args(["init", "--store=sqlite:a.db"]).current_dir(processes.dir()).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        Some(Self { lan, processes, token: new_token() })
    }

    fn start(&mut self, i: usize, host: &str, advertise: Option<&str>) {
        let mut command = Wires::on(i);
        command.args(["unshare", "--uts", "sh", "-c", &format!("hostname {host} && exec \"$0\" serve")]);
        self.spawn(&i.to_string(), command, ADMIN, advertise);
    }

    /// Starts a wallet as process 1 on the first machine's network.
    fn start_container(&mut self, label: &str, admin: &str) {
        let mut command = Wires::on(1);
        command.args(["unshare", "--uts", "--pid", "--fork", "--kill-child", "sh", "-c"]);
        command.arg("hostname app && exec \"$0\" serve --http=127.0.0.1:0");
        self.spawn(label, command, admin, None);
    }

    /// `command` lacks only the wallet's path.
    fn spawn(&mut self, label: &str, mut command: Command, admin: &str, advertise: Option<&str>) {
        command.arg(Path::new(env!("CARGO_BIN_EXE_cluster")).with_file_name("wallet"));
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command.envs([("CLUSTER_TOKEN", &*self.token), ("DATABASE_URL", "sqlite:a.db"), ("CLUSTER_ADMIN", admin)]);
        command.envs(advertise.map(|value| ("CLUSTER_ADVERTISE", value)));
        command.current_dir(self.processes.dir()).stdout(Stdio::null());
        self.processes.spawn(label, &mut command.into()).unwrap();
    }

    fn until_health(&mut self, i: usize, words: &str) {
        within(TIMEOUT, || {
            self.processes.check_alive().unwrap();
            has(text(&self.lan.ask(i, &["health", "--json"]).stdout), words)
        });
    }

    /// Waits until the first machines are ready and know each other.
    fn until_cluster(&mut self, count: usize) {
        (1..=count).for_each(|i| self.until_health(i, READY));
        self.lan.agree(count);
        (1..=count).for_each(|i| self.until_health(i, READY));
    }

    /// A field of each member that a machine knows.
    fn members(&self, i: usize, field: &str) -> Vec<String> {
        let members: Vec<Value> = serde_json::from_slice(&self.lan.ask(i, &["members", "--json"]).stdout).unwrap();
        members.iter().map(|member| member[field].as_str().unwrap_or_default().to_owned()).collect()
    }

    async fn kill(&mut self, i: usize) {
        self.processes.signal(&i.to_string(), Signal::KILL).unwrap();
        self.processes.wait(&i.to_string()).await.unwrap();
    }
}

const READY: &str = "\"ready\":true";

/// A network that leads to no other machine.
const UPLINK: &str = "ip link add up0 type veth peer name up1; ip addr add 192.168.$i.2/24 dev up0; \
                      ip link set up0 up; ip link set up1 up; ip route add default dev up0";

const IPV6: &str = "ip addr add fd12::$i/64 dev eth0 nodad";

#[tokio::test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
async fn replicas_that_share_one_of_two_networks_form_a_cluster() {
    for setup in [format!("{UPLINK}; ip -4 addr flush dev eth0; {IPV6}"), UPLINK.to_owned()] {
        let Some(mut machines) = Machines::new(3, &setup) else { return };
        (1..=3).for_each(|i| machines.start(i, &format!("host{i}"), None));
        machines.until_cluster(3);
    }
    checked(3, "replicas that share only IPv6, or one of two networks of IPv4: all ready without a setting");
}

#[tokio::test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
async fn a_replica_advertises_an_interface_a_network_or_a_bare_ipv6_address() {
    let Some(mut machines) = Machines::new(5, &format!("{UPLINK}; {IPV6}")) else { return };
    for (i, advertise) in (1..).zip(["eth0", "10.77.0.0/16", "fd12::/64", "fd12::4"]) {
        machines.start(i, &format!("host{i}"), Some(advertise));
    }
    machines.until_cluster(4);
    assert_eq!(machines.members(1, "addr"), ["10.77.0.1:7946", "10.77.0.2:7946", "[fd12::3]:7946", "[fd12::4]:7946"]);
    assert_eq!(machines.members(1, "also_at"), ["[fd12::1]:7946", "", "", ""]);

    shell(5, "ip link set eth0 down; ip link set eth0 name docker0; ip link set docker0 up");
    machines.start(5, "laptop", Some("10.77.0.0/16"));
    assert_eq!(machines.processes.wait("5").await.unwrap().code(), Some(2));
    checked(5, "each form of CLUSTER_ADVERTISE; a machine that has the network only on its bridge exits");
}

#[tokio::test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
async fn an_instance_with_the_same_host_name_and_address_takes_over_only_from_one_that_has_ended() {
    let setup = "ip addr flush dev eth0; ip addr add 10.77.0.1/16 dev eth0";
    let Some(mut machines) = Machines::new(2, setup) else { return };
    machines.lan.switch(2, 1);
    machines.start(1, "app", None);
    machines.until_health(1, READY);
    machines.start(2, "app", None);
    machines.until_health(2, "if app should not hold the shards");
    machines.until_health(1, READY);
    assert!(!machines.processes.log("1").unwrap().contains("evicted"));

    machines.kill(2).await;
    machines.kill(1).await;
    machines.start(2, "app", None);
    machines.until_health(2, READY);
    assert_eq!(machines.members(2, "node"), ["app"]);
    checked(2, "one name and address on two networks: the running instance stays, and its successor keeps the name");
}

#[tokio::test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
async fn containers_on_the_network_of_their_host_get_different_names() {
    let Some(mut machines) = Machines::new(1, "true") else { return };
    let names_of = |machines: &mut Machines, count: usize| {
        within(TIMEOUT, || {
            machines.processes.check_alive().unwrap();
            let alive = machines.members(1, "state").iter().filter(|state| *state == "alive").count();
            has(format!("{alive} alive"), &format!("{count} alive"))
        });
        machines.members(1, "node")
    };
    machines.start_container("first", ADMIN);
    machines.until_health(1, READY);
    // Two start together, and the last finds them running.
    ["second", "third"].iter().for_each(|label| machines.start_container(label, "127.0.0.1:0"));
    names_of(&mut machines, 3);
    machines.start_container("fourth", "127.0.0.1:0");
    let names = names_of(&mut machines, 4);
    assert_eq!(names[..2], ["app", "app-1"]);
    assert!(names[2..].iter().all(|name| name.starts_with("app-1-")), "{names:?}");
    checked(4, "replicas that are each process 1 on one network: the process id stays unless it clashes");
}

#[tokio::test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
async fn a_replica_reports_the_loss_of_its_first_address_although_it_has_another_network() {
    let Some(mut machines) = Machines::new(1, UPLINK) else { return };
    machines.start(1, "app", None);
    machines.until_health(1, READY);
    assert_ne!(machines.members(1, "also_at"), [""]);
    let first = machines.members(1, "addr")[0].replace(":7946", "");
    shell(1, &format!("ip addr flush to {first}/32"));
    machines.until_health(1, &format!("{first}, which this machine no longer has"));
    checked(1, "a replica with two networks reports that its first address is gone");
}
