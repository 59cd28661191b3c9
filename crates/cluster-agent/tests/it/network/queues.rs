//! Packets that wait in their own host, for a dead neighbour or behind a transfer, hold up nothing else.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use rustix::net::{SocketType, sockopt};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::lan::{Lan, shell};
use crate::agent::{Agent, checked, text};

/// The usual `net.core.wmem_max`.
const SEND_BUFFER: usize = 212_992;

/// Gives the agent the send buffer that it gets on most machines. The sysctl is the same in all namespaces.
fn shrink_send_buffer(agent: &Agent) {
    let process = pidfd_open(Pid::from_raw(agent.id() as i32).unwrap(), PidfdFlags::empty()).unwrap();
    let names = std::fs::read_dir(format!("/proc/{}/fd", agent.id())).unwrap().map(|entry| entry.unwrap().file_name());
    let files =
        names.filter_map(|name| pidfd_getfd(&process, name.to_str()?.parse().ok()?, PidfdGetfdFlags::empty()).ok());
    let sockets = files.filter(|file| sockopt::socket_type(file) == Ok(SocketType::DGRAM)).map(UdpSocket::from);
    let of_node = sockets.filter(|socket| socket.local_addr().is_ok_and(|addr| addr.port() == 7_000));
    assert!(of_node.map(|socket| sockopt::set_socket_send_buffer_size(socket, SEND_BUFFER).unwrap()).count() > 0);
}

fn echo(lan: &Lan, from: usize, to: &str, body: &str, timeout: &str) {
    let asked = lan.ask(from, &["request", to, body, "--timeout", timeout]);
    assert!(text(&asked.stdout).trim_end() == body, "from n{from} to {to}: {}", text(&asked.stderr));
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn dead_seeds_in_the_subnet_delay_no_live_member() {
    let lan = Lan::new(3);
    let seed = format!("{}:7000", Lan::ip(1));
    let dead = Vec::from_iter((101..=160).map(|place| format!("{}:7000", Lan::ip(place))));
    let joins = [&seed].into_iter().chain(&dead).flat_map(|addr| ["--join", addr]);
    let mut agents = vec![lan.spawn(1, "n1", &Vec::from_iter(joins)).ready()];
    shrink_send_buffer(&agents[0]);
    agents.extend([2, 3].map(|i| lan.spawn(i, &format!("n{i}"), &["--join", &seed]).ready()));
    lan.agree(3);
    let (began, mut requests) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(20) {
        echo(&lan, 1, "n3", "short", "1s");
        echo(&lan, 2, "n1", &"x".repeat(100_000), "1s");
        requests += 2;
    }
    assert!(agents[0].has_said("join_failed"), "the dead seeds were tried");
    assert!(!agents.iter_mut().any(|agent| agent.has_said("suspected")));
    checked(agents.len(), &format!("beside 60 dead seeds, {requests} requests answered and nobody suspected"));
}

/// The bytes that wait at a place's interface.
fn queued(i: usize) -> u64 {
    let shown: serde_json::Value = serde_json::from_str(&shell(i, "tc -s -j qdisc show dev eth0 root")).unwrap();
    shown[0]["backlog"].as_u64().expect("a backlog")
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn large_bodies_queue_little_at_a_slow_interface_whichever_side_sends() {
    let lan = Lan::new(2);
    let agents = lan.cluster();
    let body = String::from_iter((0..20_000).map(|number| format!("{number:05} "))) + "end";
    // The limit is first for requests, and then for replies.
    for sender in [1, 2] {
        shell(sender, "tc qdisc add dev eth0 root tbf rate 20mbit burst 16k limit 4m");
        let mut samples = Vec::new();
        std::thread::scope(|scope| {
            let callers = [(); 8].map(|()| scope.spawn(|| (0..10).for_each(|_| echo(&lan, 1, "n2", &body, "20s"))));
            while !callers.iter().any(|caller| caller.is_finished()) {
                samples.push(queued(sender));
            }
        });
        samples.sort_unstable();
        // What Linux allows a TCP flow. Without a limit, nearly all of the eight bodies wait there, which are 960 kB.
        let median = samples[samples.len() / 2];
        assert!((1..200_000).contains(&median), "n{sender} queues {median} B");
        shell(sender, "tc qdisc del dev eth0 root");
    }
    checked(agents.len(), "at 20 Mbit/s, large bodies arrive whole and queue no more than a TCP flow");
}
