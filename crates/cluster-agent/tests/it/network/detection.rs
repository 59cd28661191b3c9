//! Lifelines and the fallback to TCP on networks with translation, several addresses, or unusual ones.

use std::time::Instant;

use cluster_testkit::internal::lan::NO_UDP_VARIABLE;
use rustix::process::Signal;

use super::lan::{ADMIN, Lan, can_translate, shell};
use crate::agent::{checked, text};

/// As with `docker run -p 17000:7000`.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_crash_behind_a_nat_is_proved_by_the_kernel() {
    let lan = Lan::new(3);
    if !can_translate() {
        return;
    }
    let rule = format!("ip daddr 10.96.0.3 meta l4proto {{ tcp, udp }} th dport 17000 dnat to {}:7000", Lan::ip(3));
    shell(
        3,
        &format!(
            "nft 'add table ip t; add chain ip t in {{ type nat hook prerouting priority 0; }}; add rule ip t in {rule}'"
        ),
    );
    let seed = format!("{}:7000", Lan::ip(1));
    let mut observers = [1, 2].map(|i| {
        shell(i, &format!("ip route add 10.96.0.3 via {}", Lan::ip(3)));
        lan.spawn(i, &format!("n{i}"), &["--join", &seed]).ready()
    });
    let behind = lan.spawn(3, "n3", &["--join", &seed, "--advertise", "10.96.0.3:17000"]).ready();
    (1..=2).for_each(|i| lan.until_lifelines(i, 2));
    behind.signal(Signal::KILL);
    let killed = Instant::now();
    for agent in &mut observers {
        let failed = agent.until_event("failed", "n3");
        assert_eq!(failed["evidence"]["accusation"], "process_ended", "{failed}");
    }
    checked(3, &format!("killed behind a NAT: known to all after {} ms", killed.elapsed().as_millis()));
}

/// Each place has the address of the test's network, and a second one that the agent is bound to.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn tcp_leaves_from_the_bound_address_and_both_ends_of_a_lifeline_keep_alive() {
    let lan = Lan::new(2);
    let tcp_only = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(tcp_only.path(), "[links]\ntcp = 'always'").expect("written");
    let _agents = [1, 2].map(|i| {
        shell(i, &format!("ip addr add 10.77.9.{i}/16 dev eth0"));
        let args =
            ["--admin", ADMIN, "--join", "10.77.9.1:7000", "--config", tcp_only.path().to_str().expect("a path")];
        lan.spawn_at(i, &format!("n{i}"), &format!("10.77.9.{i}:7000"), &args).ready()
    });
    (1..=2).for_each(|i| lan.until_lifelines(i, 1));
    let open = shell(1, "ss -Htno state established not dst 127.0.0.1");
    assert!(open.lines().count() >= 3 && !open.contains("10.77.0."), "two lifelines, and packets: {open}");
    // While data is under way, `ss` shows another timer.
    crate::saved::eventually("the lifeline from here and every connection to here keep alive", || {
        let to_here = shell(1, "ss -Htno state established src 10.77.9.1:7000");
        let from_here = shell(1, "ss -Htno state established dst 10.77.9.2:7000");
        let kept = |open: &str| open.matches("timer:(keepalive").count();
        kept(&from_here) == 1 && kept(&to_here) >= 1 && kept(&to_here) == to_here.trim().lines().count()
    });
    checked(2, "lifelines and packets over TCP leave from the bound address; both ends of a lifeline keep alive");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn hosts_in_the_reserved_range_use_udp() {
    if std::env::var_os(NO_UDP_VARIABLE).is_some() {
        return checked(0, "UDP is blocked");
    }
    let lan = Lan::new(2);
    let _agents = [1, 2].map(|i| {
        shell(i, &format!("ip addr add 240.10.0.{i}/16 dev eth0"));
        let args = ["--admin", ADMIN, "--join", "240.10.0.1:7000"];
        lan.spawn_at(i, &format!("n{i}"), &format!("240.10.0.{i}:7000"), &args).ready()
    });
    lan.agree(2);
    assert_eq!(text(&lan.ask(2, &["request", "n1", "well?"]).stdout), "well?\n");
    assert!((1..=2).all(|i| !lan.health(i).contains("over TCP only")), "{}", lan.health(2));
    checked(2, "in 240.0.0.0/8, over UDP");
}
