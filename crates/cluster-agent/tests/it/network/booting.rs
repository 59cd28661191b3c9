//! Machines with a token whose network or name servers are late, silent or at odds.

use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cluster_testkit::internal::lan::{NO_UDP_VARIABLE, run};
use rustix::process::Signal;
use serde_json::Value;

use super::lan::{ADMIN, Lan, on, shell};
use super::names;
use crate::agent::{Agent, Site, TIMEOUT, checked, cluster_command_by, has, new_token, rest, text, within};

const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 1);
const DOCKER: &str = "ip link add docker0 type bridge; ip addr add 172.17.0.1/16 dev docker0; ip link set docker0 up";

/// Machines named `hostN`, each with a `hosts` and a `resolv.conf` of its own.
struct Machines {
    lan: Lan,
    token: String,
    etc: tempfile::TempDir,
}

impl Machines {
    /// `None` where UDP is blocked.
    fn new(count: usize) -> Option<Self> {
        if std::env::var_os(NO_UDP_VARIABLE).is_some() {
            checked(0, "no name server without UDP");
            return None;
        }
        Some(Self { lan: Lan::new(count), token: new_token(), etc: tempfile::tempdir().expect("a directory") })
    }

    fn write(&self, i: usize, file: &str, lines: &str) {
        std::fs::write(self.etc.path().join(format!("{i}.{file}")), format!("{lines}\n")).expect("written");
    }

    fn start(&self, i: usize, args: &[&str]) -> Agent {
        let boot = format!(
            "hostname host{i}; for f in hosts resolv.conf; do touch {i}.$f; mount --bind {i}.$f /etc/$f; done; exec \"$0\" \"$@\""
        );
        let place = format!("n{i}");
        let mut command =
            cluster_command_by("ip", &["netns", "exec", &place, "unshare", "--uts", "--mount", "sh", "-ec", &boot]);
        command.arg("agent").args(args).args(["--admin", ADMIN]).current_dir(self.etc.path());
        command.env("CLUSTER_TOKEN", &self.token).env("CLUSTER_EVENTS", "json");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Agent::new(&format!("host{i}"), command)
    }
}

/// Two machines have Docker's bridge, and the seed resolves its own name to loopback, as cloud images do.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_cluster_forms_although_network_and_name_server_come_up_twenty_seconds_late() {
    let Some(machines) = Machines::new(3) else { return };
    let lan = &machines.lan;
    (1..=3).for_each(|i| drop(shell(i, "ip addr flush dev eth0; ip link set eth0 down")));
    (1..=2).for_each(|i| drop(shell(i, DOCKER)));
    machines.write(1, "hosts", "127.0.1.1 db.internal host1");
    let [stopped, agents @ ..] = [3, 1, 2, 3].map(|i| machines.start(i, &["--join", "db.internal"]));
    agents.iter().chain([&stopped]).for_each(|agent| agent.until_error("waiting for the network"));
    stopped.signal(Signal::TERM);
    assert_eq!(stopped.wait().0, Some(0), "an agent that waits can be stopped");
    rest(Duration::from_secs(20));

    names::serve(NAME_SERVER, "db.internal", Lan::ip(1));
    for i in 1..=3 {
        shell(i, &format!("ip link set eth0 up; ip addr add {}/16 dev eth0", Lan::ip(i)));
        machines.write(i, "resolv.conf", &format!("nameserver {NAME_SERVER}"));
    }
    let began = Instant::now();
    let _agents = agents.map(Agent::ready);
    lan.agree(3);
    let took = began.elapsed();
    let members: Vec<Value> = serde_json::from_slice(&lan.ask(3, &["members", "--json"]).stdout).expect("an array");
    for (member, i) in members.iter().zip(1..) {
        assert_eq!(member["addr"], format!("{}:7946", Lan::ip(i)));
        assert_eq!(text(&lan.ask(i, &["request", &format!("host{}", i % 3 + 1), "well?"]).stdout), "well?\n");
    }
    checked(3, &format!("network and name server 20 s late: one cluster {:.1} s after them", took.as_secs_f64()));
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_node_joins_whenever_the_system_can_resolve_its_seed() {
    let Some(machines) = Machines::new(9) else { return };
    let [silent, public] = [2, 3].map(|last| Ipv4Addr::new(10, 77, 255, last));
    [silent, public].iter().for_each(|ip| run(&format!("ip addr add {ip}/16 dev switch0")));
    let _silent = UdpSocket::bind((silent, 53)).expect("bound");
    names::serve(public, "other.test", public);
    names::serve_after(Duration::from_millis(20), NAME_SERVER, "db.corp.test", Lan::ip(1));
    let _seed = machines.start(1, &[]).ready();
    let start = |i, [first, second]: [Ipv4Addr; 2], search: &str, arg| {
        machines.write(i, "resolv.conf", &format!("search {search}\nnameserver {first}\nnameserver {second}"));
        machines.start(i, &[arg])
    };
    let slow = [silent, NAME_SERVER];
    let split = [NAME_SERVER, public];
    machines.write(5, "seeds", "db");
    let joining = [
        start(2, slow, "corp.test", "--join=db.corp.test"),
        start(3, slow, "a.test corp.test", "--join=db"),
        start(4, slow, "a.test corp.test", "--discover=dns:db"),
        start(5, slow, "a.test corp.test", "--discover=file:5.seeds"),
        #[cfg(feature = "srv")]
        start(6, slow, "a.test corp.test", "--discover=srv:db"),
        #[cfg(feature = "srv")]
        start(7, split, "corp.test", "--discover=srv:db.corp.test"),
    ];
    let began = Instant::now();
    let _confined = machines.start(8, &["--bind", "127.0.0.1", "--join", "10.77.0.1"]).ready();
    if cfg!(feature = "srv") {
        let _failing = start(9, split, "corp.test", "--discover=srv:broken.db.corp.test").ready();
        within(TIMEOUT, || has(machines.lan.health(9), "Server Failure"));
    }
    let _joined = joining.map(|mut agent| (agent.until_event("joined", "host1"), agent));
    let took = began.elapsed().as_secs_f64();
    within(TIMEOUT, || has(machines.lan.health(8), "bound to 127.0.0.1:7946, and loopback reaches no other machine"));
    checked(
        9,
        &format!(
            "a silent first name server, search domains, split DNS: joined within {took:.0} s; other causes named"
        ),
    );
}

/// The first machine holds the seed's floating address. The second has a temporary IPv6 address, the third no IPv6, and
/// the fourth a temporary address and no IPv4.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_node_advertises_addresses_that_last_and_that_all_can_reach() {
    let Some(machines) = Machines::new(4) else { return };
    let lan = &machines.lan;
    shell(1, "ip addr add 10.77.9.9/32 dev eth0; ip addr add fd99::1/64 dev eth0 nodad");
    shell(3, "ip -6 addr flush dev eth0");
    shell(4, "ip -4 addr flush dev eth0");
    for i in [2, 4] {
        shell(i, "cd /proc/sys/net/ipv6/conf/eth0; echo 2 > use_tempaddr; echo 0 > accept_dad");
        shell(i, &format!("ip addr add fd99::{i}/64 dev eth0 nodad mngtmpaddr"));
        within(TIMEOUT, || has(shell(i, "ip addr show dev eth0 -tentative"), "temporary"));
    }
    let mut agents = [1, 2, 3, 4].map(|i| {
        machines.write(i, "hosts", "fd99::1 db.internal\n10.77.9.9 db.internal");
        machines.start(i, &["--join", "db.internal"]).ready()
    });
    lan.agree(4);
    let members: Vec<Value> = serde_json::from_slice(&lan.ask(1, &["members", "--json"]).stdout).expect("an array");
    let advertised = Vec::from_iter(members.iter().map(|member| &member["addr"]));
    assert_eq!(advertised, ["10.77.0.1:7946", "10.77.0.2:7946", "10.77.0.3:7946", "[fd99::4]:7946"]);

    shell(1, "ip addr del 10.77.9.9/32 dev eth0");
    for (from, to) in [(3, "host1"), (3, "host2"), (4, "host1"), (4, "host2")] {
        assert_eq!(text(&lan.ask(from, &["request", to, "well?"]).stdout), "well?\n", "{from} to {to}");
    }
    assert!(!agents.iter_mut().any(|agent| agent.has_said("failed")));
    checked(4, "a seed with a floating address and both families: lasting addresses, reached from either family");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_seed_that_restarts_with_the_command_of_the_readme_hands_out_no_empty_list() {
    let Some(machines) = Machines::new(3) else { return };
    let lan = &machines.lan;
    let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md")).expect("it is there");
    let flags = readme.lines().find_map(|line| line.strip_prefix("cluster agent ")).expect("a command");
    let flags = Vec::from_iter(flags.split_whitespace().take_while(|word| *word != "#"));
    let start = |i| {
        machines.write(i, "hosts", "10.77.0.1 db.internal");
        machines.start(i, &flags).ready()
    };
    let [seed, others @ ..] = [1, 2, 3].map(start);
    lan.agree(3);
    assert!(lan.ask(2, &["kv", "set", "web/2=up"]).status.success());
    seed.signal(Signal::TERM);
    seed.wait();
    // They would otherwise find the seed sooner or later than the question.
    others.iter().for_each(|agent| agent.signal(Signal::STOP));
    let _seed = start(1);
    has(text(&lan.ask(1, &["kv", "get"]).stderr), "has not joined").expect("a refusal");
    others.iter().for_each(|agent| agent.signal(Signal::CONT));
    within(TIMEOUT, || has(text(&lan.ask(1, &["kv", "get"]).stdout), "web/2"));
    checked(3, "the README's seed restarts, and lists no keys until it has those of the others");
}

/// The watch of the seeds sends short questions, which pass.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn the_first_dial_over_a_path_too_narrow_for_quic_falls_back_to_tcp() {
    let lan = Lan::new(2);
    // At the machine itself, so that TCP knows of it: a switch would drop its long segments too.
    shell(2, "ip link set eth0 mtu 1200");
    let _seed = lan.spawn(1, "n1", &[]).ready();
    let mut agent = lan.spawn(2, "n2", &["--join", "10.77.0.1:7000"]).ready();
    let joined = agent.until_event("joined", "n1");
    assert!(!agent.has_said("join_failed"), "{:#?}", agent.said);
    checked(2, &format!("an MTU of 1,200: joined after {} ms", joined["at_ms"]));
}

/// Runs the unit's command with the shipped variables. `deploy/check.sh` runs systemd itself, where it can.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn the_command_of_the_systemd_unit_takes_a_token_or_certificates() {
    let deploy = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/systemd");
    let read = |file| std::fs::read_to_string(deploy.join(file)).expect("it is shipped");
    let _lan = Lan::new(1);
    let site = Site::new("prod");
    drop(site.agent("node", &[]));
    let keys = site.pki().display().to_string();
    let unit = read("cluster-agent.service").replace("\\\n", " ").replace("$$", "$");
    let unit = unit.replace("/usr/bin/cluster", env!("CARGO_BIN_EXE_cluster"));
    let unit =
        ["/etc/cluster", "%d", "%t/cluster", "%S/cluster"].iter().fold(unit, |unit, dir| unit.replace(dir, &keys));
    let values = |key: &'static str| unit.lines().filter_map(move |line| line.strip_prefix(key));
    assert!(values("RestrictAddressFamilies=").all(|families| families.contains("AF_NETLINK")));
    let file = read("agent.env");
    let start = |name, more: &[(&str, &str)]| {
        let set = values("Environment=")
            .flat_map(str::split_whitespace)
            .chain(file.lines().filter(|line| !line.starts_with('#')));
        let mut command = Command::new("ip");
        command.args(["netns", "exec", "n1", "sh", "-c", &format!("exec {}", String::from_iter(values("ExecStart=")))]);
        command.envs(set.filter_map(|pair| pair.split_once('='))).envs(more.iter().copied());
        Agent::run(name, command)
    };
    drop(start("node", &[("CLUSTER_BIND", "10.77.0.1:7000")]));

    // What systemd provides in place of a missing key.
    assert_eq!(Vec::from_iter(values("SetCredential=")), ["node.key:\\n"]);
    std::fs::write(site.pki().join("node.key"), "\n").expect("written");
    let token = new_token();
    let _agent = start("host", &[("CLUSTER_TOKEN", &token), ("CLUSTER_NAME", "host")]);
    let asked = on(1).args(["members", "--remote", "10.77.0.1", "--as", "ops"]).env("CLUSTER_TOKEN", &token).output();
    has(text(&asked.expect("it runs").stdout), "10.77.0.1:7946").expect("it has found its address");
    checked(1, "the unit's command starts with certificates, and with only a token; --remote needs no port");
}
