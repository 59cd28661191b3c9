//! A proxy between the nodes, as in service meshes: it accepts connections for a dead process, or dies itself while its
//! process lives.

use std::collections::HashMap;
use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::admin::{get, number};
use crate::agent::{Agent, Site, TIMEOUT, has, rest, within};
use crate::saved::eventually;

/// How often a thread that waits for packets checks whether to stop.
const LOOK: Duration = Duration::from_millis(20);

type Streams = Arc<Mutex<Vec<TcpStream>>>;

/// Forwards packets and connections between its own address and that of an agent.
struct Sidecar {
    front: SocketAddr,
    is_over: Arc<AtomicBool>,
    /// Applies to connections only.
    is_closed: Arc<AtomicBool>,
    streams: Streams,
    threads: Vec<JoinHandle<()>>,
}

impl Sidecar {
    fn before(back: SocketAddr, (packets, connections): (UdpSocket, TcpListener)) -> Self {
        let front = packets.local_addr().expect("an address");
        let [is_over, is_closed] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
        let streams = Streams::default();
        let threads = vec![
            thread::spawn({
                let is_over = Arc::clone(&is_over);
                move || carry_packets(&packets, back, &is_over)
            }),
            thread::spawn({
                let (is_closed, streams) = (Arc::clone(&is_closed), Arc::clone(&streams));
                move || take_connections(connections, back, &is_closed, &streams)
            }),
        ];
        Self { front, is_over, is_closed, streams, threads }
    }

    /// Closes its connections and accepts no more. Packets are still forwarded.
    fn close_connections(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // Wakes the accepting thread, which then sees the flag. An observer that connects after its connection has
        // ended must be refused.
        while TcpStream::connect(self.front).is_ok() {}
        for stream in self.streams.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        self.close_connections();
        self.threads.drain(..).for_each(|thread| thread.join().expect("it ends in order"));
    }
}

/// Uses one socket per peer towards the agent, so that answers find their way back.
fn carry_packets(front: &UdpSocket, back: SocketAddr, is_over: &AtomicBool) {
    front.set_read_timeout(Some(LOOK)).expect("it can wait");
    let mut peers: HashMap<SocketAddr, UdpSocket> = HashMap::new();
    let mut buffer = [0; 65_536];
    thread::scope(|answers| {
        while !is_over.load(Ordering::SeqCst) {
            let Ok((len, peer)) = front.recv_from(&mut buffer) else { continue };
            let to_agent = peers.entry(peer).or_insert_with(|| {
                let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
                socket.connect(back).expect("an address");
                socket.set_read_timeout(Some(LOOK)).expect("it can wait");
                let [answering, front] = [&socket, front].map(|s| s.try_clone().expect("a second handle"));
                answers.spawn(move || {
                    let mut buffer = [0; 65_536];
                    while !is_over.load(Ordering::SeqCst) {
                        if let Ok(len) = answering.recv(&mut buffer) {
                            let _ = front.send_to(&buffer[..len], peer);
                        }
                    }
                });
                socket
            });
            // The agent may have stopped.
            let _ = to_agent.send(&buffer[..len]);
        }
    });
}

/// Accepts every connection, whether or not the agent behind it runs.
fn take_connections(front: TcpListener, back: SocketAddr, is_closed: &AtomicBool, streams: &Streams) {
    thread::scope(move |both_ways| {
        for taken in front.incoming().flatten() {
            if is_closed.load(Ordering::SeqCst) {
                return;
            }
            let keep = |stream: &TcpStream| {
                let kept = stream.try_clone().expect("a second handle");
                streams.lock().unwrap_or_else(PoisonError::into_inner).push(kept);
            };
            keep(&taken);
            let Ok(behind) = TcpStream::connect(back) else { continue };
            keep(&behind);
            let [taken_too, behind_too] = [&taken, &behind].map(|stream| stream.try_clone().expect("a second handle"));
            both_ways.spawn(move || pass_on(taken, behind_too));
            both_ways.spawn(move || pass_on(behind, taken_too));
        }
    });
}

/// Forwards one direction of a connection, including its end.
fn pass_on(mut from: TcpStream, mut to: TcpStream) {
    let _ = copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
}

/// Packets and connections need the same port number.
fn bind_both() -> (UdpSocket, TcpListener) {
    let bind = |_attempt| {
        let packets = UdpSocket::bind("127.0.0.1:0").ok()?;
        let connections = TcpListener::bind(packets.local_addr().ok()?).ok()?;
        Some((packets, connections))
    };
    (0..100).find_map(bind).expect("a port that is free for both")
}

/// Two agents that observe a third one through a sidecar, with lifelines to it.
fn watched_through_a_sidecar() -> (Site, Sidecar, Vec<Agent>, Agent) {
    let (site, sockets) = (Site::new("prod"), bind_both());
    let mut agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let (front, seed) = (sockets.0.local_addr().expect("an address").to_string(), agents[0].bind.clone());
    // The agent picks its own port, because one that is free for UDP may be taken for TCP.
    let behind = site.spawn("behind", "127.0.0.1:0", &["--join", &seed, "--advertise", &front]).ready();
    let sidecar = Sidecar::before(behind.bind.parse().expect("an address"), sockets);
    for agent in &mut agents {
        agent.until_event("joined", "behind");
        agent.until_event("link_up", "behind");
    }
    let ends = || sidecar.streams.lock().unwrap_or_else(PoisonError::into_inner).len();
    // Each lifeline has two ends.
    eventually("all hold a lifeline through it", || ends() >= 2 * agents.len());
    (site, sidecar, agents, behind)
}

#[test]
fn a_sidecar_answering_for_a_dead_process_only_delays_the_verdict() {
    let (_site, _sidecar, mut agents, behind) = watched_through_a_sidecar();
    let onset = Instant::now();
    behind.signal(Signal::KILL);
    for agent in &mut agents {
        let failed = agent.until_event("failed", "behind");
        assert_eq!(failed["evidence"]["finding"], "process_hangs", "so it looks from here: {failed}");
    }
    // The full failure timeout, as if no kernel could be asked.
    let took = onset.elapsed();
    assert!((Duration::from_secs(5)..Duration::from_secs(8)).contains(&took), "{took:?}");
}

#[test]
fn a_proxy_that_dies_takes_nobody_with_it() {
    let (_site, sidecar, mut agents, behind) = watched_through_a_sidecar();
    sidecar.close_connections();
    // A verdict based on a kernel's report would come within a tenth of a second.
    rest(Duration::from_secs(1));
    for agent in agents.iter_mut().chain([&mut { behind }]) {
        // A process that answers is not even suspected.
        let accused = ["suspected", "failed"].map(|event| agent.has_said(event));
        assert_eq!(accused, [false; 2], "{}: {:#?}", agent.name, agent.said);
    }
}

#[test]
fn a_lifeline_through_a_proxy_is_counted_apart_and_is_a_problem() {
    let (_site, _sidecar, agents, _behind) = watched_through_a_sidecar();
    let admin = agents[0].admin.as_deref().expect("an admin address");
    within(TIMEOUT, || {
        has(get(admin, "/healthz").1, "a proxy, or a NAT that changes source ports, is on the way to 1 of")
    });
    let counts =
        || ["", "_proxied", "_kept"].map(|which| number(admin, &format!("cluster_lifelines{which}{{node=\"n1\"}}")));
    within(TIMEOUT, || has(format!("{:?}", counts().map(Option::unwrap_or_default)), "[1.0, 1.0, 2.0]"));
}

#[test]
fn a_tcp_port_that_was_taken_is_a_problem_until_it_is_free() {
    let (site, taken) = (Site::new("prod"), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let bind = taken.local_addr().expect("an address").to_string();
    let first = site.spawn("n1", &bind, &["--admin", "127.0.0.1:0"]).ready();
    let mut second = site.agent("n2", &["--join", &bind, "--admin", "127.0.0.1:0"]);
    second.until_event("joined", "n1");
    let health = |agent: &Agent| get(agent.admin.as_deref().expect("an admin address"), "/healthz").1;
    has(health(&first), &format!("this node cannot listen on TCP at {bind}")).expect("it says so");
    drop(taken);
    within(TIMEOUT, || has(health(&first), "\"problems\":[]").and(has(health(&second), "\"lifelines\":1,")));
}
