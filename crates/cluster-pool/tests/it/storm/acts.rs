//! What a storm does: traffic of every kind, and faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_pool::peer::{Compression, NotSent, Priority};
use cluster_pool::{Fate, Message, Outcome, Peer, Request, Ticket};
use cluster_testkit::Wire;
use cluster_testkit::net::Group;
use cluster_transport::{CloseCode, LinkClass};
use tokio::io::AsyncWriteExt;

use super::{ASK, BULK_LEN, NODES, RAGES_FOR, RAW, Storm, WORDS, body_of, find};

impl Storm {
    pub(super) async fn rage(&mut self) -> BTreeMap<(usize, u64, usize), Peer> {
        let mut peers = BTreeMap::new();
        let end = tokio::time::Instant::now() + RAGES_FOR;
        while tokio::time::Instant::now() < end {
            let from = self.draws.below(NODES as u64) as usize;
            let to = (from + 1 + self.draws.below(NODES as u64 - 1) as usize) % NODES;
            let pause = Duration::from_millis(self.draws.below(120));
            match self.draws.below(21) {
                0..=6 => self.send(from, to, &mut peers),
                7..=9 => self.ask(from, to, &mut peers),
                10 | 11 => self.stream(from, to, &mut peers),
                12 | 13 => self.race(from, to),
                14 => self.close_link(from, to),
                15 => {
                    if let Some(peer) = self.peer(from, to, &mut peers) {
                        peer.reconnect();
                    }
                }
                16 => self.cut(from, to),
                17 => self.cuts.clear(),
                18 => self.stop_for_a_while(from),
                19 => self.restart(from),
                _ => self.drain(from).await,
            }
            tokio::time::sleep(pause).await;
        }
        peers
    }

    /// Sends a burst of messages, now and then long ones.
    fn send(&mut self, from: usize, to: usize, peers: &mut BTreeMap<(usize, u64, usize), Peer>) {
        let Some(peer) = self.peer(from, to, peers) else { return };
        for _ in 0..1 + self.draws.below(12) {
            let number = self.number();
            let len = if self.draws.below(16) == 0 { 1 << 20 } else { self.draws.below(2_000) as usize };
            let priority = Priority::ALL[self.draws.below(3) as usize];
            let mut message = Message::new(WORDS, body_of(number, len)).with_priority(priority);
            if self.draws.below(4) == 0 {
                message = message.with_time_to_live(Duration::from_millis(self.draws.below(3_000)));
            }
            // Half of the long messages are compressed.
            if number.is_multiple_of(2) {
                message = message.with_compression(Compression::Lz4);
            }
            match peer.try_send(message) {
                Ok(ticket) => self.wait_for(number, ticket),
                Err(_rejected) => {
                    let refused = Outcome::NotSent(NotSent::Closed);
                    self.ledger.lock().unwrap().told.insert(number, refused);
                }
            }
        }
        if self.draws.below(4) == 0 {
            self.close_link(from, to);
        }
    }

    /// Spawns work that ends with the node's process.
    fn on(&self, i: usize, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(node) = &self.nodes[i] {
            node.spawn(work);
        }
    }

    fn wait_for(&mut self, number: u64, ticket: Ticket) {
        let ledger = Arc::clone(&self.ledger);
        self.work.spawn(async move {
            let outcome = ticket.await;
            ledger.lock().unwrap().told.insert(number, outcome);
        });
    }

    /// Sends a request, and gives up after a while, perhaps before it is answered.
    fn ask(&mut self, from: usize, to: usize, peers: &mut BTreeMap<(usize, u64, usize), Peer>) {
        let Some(peer) = self.peer(from, to, peers) else { return };
        let (number, ledger) = (self.number(), Arc::clone(&self.ledger));
        let (timeout, given_up) = (self.draws.below(5_000), self.draws.below(3_000));
        self.on(from, async move {
            let body = body_of(number, if number.is_multiple_of(3) { 30_000 } else { 100 });
            let mut request = Request::new(ASK, body.clone(), Duration::from_millis(timeout));
            if number.is_multiple_of(4) {
                request = request.with_compression(Compression::Zstd);
            }
            let request = peer.call(request);
            let Ok(outcome) = tokio::time::timeout(Duration::from_millis(given_up), request).await else { return };
            let handled = || ledger.lock().unwrap().handled.get(&number).copied().unwrap_or(0);
            match outcome {
                Ok(reply) if reply.body != body || handled() != 1 => {
                    find(&ledger, "a reply is that of another request")
                }
                Err(error) if error.fate() == Fate::NotSent && handled() > 0 => {
                    find(&ledger, "a request that was handled is reported as not sent");
                }
                _ => {}
            }
        });
    }

    /// Sends a stream or a large transfer, which is finished or abandoned half way.
    pub(super) fn stream(&mut self, from: usize, to: usize, peers: &mut BTreeMap<(usize, u64, usize), Peer>) {
        let Some(peer) = self.peer(from, to, peers) else { return };
        let (len, whole) = (8 + self.draws.below(50_000) as usize, self.draws.below(2) == 0);
        let (is_bulk, timeout) = (len.is_multiple_of(3), Duration::from_secs(3));
        let len = if is_bulk { BULK_LEN + 4 * len } else { len };
        self.on(from, async move {
            let opened =
                if is_bulk { peer.open_bulk(RAW, timeout).await } else { peer.open_stream(RAW, timeout).await };
            let Ok(mut stream) = opened else { return };
            let bytes = body_of(len as u64, len).slice(..if whole { len } else { len / 2 });
            if stream.send.write_all(&bytes).await.is_ok() && whole {
                stream.send.finish();
                std::future::poll_fn(|cx| stream.send.poll_stopped(cx)).await;
            }
        });
    }

    /// Two callers request the same link, and one of them gives up.
    fn race(&mut self, from: usize, to: usize) {
        let (Some(node), Some(other)) = (&self.nodes[from], &self.nodes[to]) else { return };
        let ledger = Arc::clone(&self.ledger);
        let given_up = Duration::from_micros(self.draws.below(2_000));
        let (pool, name, addr) = (node.pool.clone(), other.name().clone(), other.addr);
        let (canceller, cancelled_name) = (pool.clone(), name.clone());
        // Spawned on the node itself, so that the calls end with its process.
        node.spawn(async move {
            let _ = tokio::time::timeout(given_up, canceller.get_or_create(&cancelled_name, addr)).await;
        });
        node.spawn(async move {
            // Enough for a dial of 5 s and a stop of the process of 9 s.
            match tokio::time::timeout(Duration::from_secs(20), pool.get_or_create(&name, addr)).await {
                Ok(Ok(_lease)) => {}
                Ok(Err(error)) => {
                    let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                    if cause == "this node is shutting down" && !pool.is_draining() {
                        find(&ledger, "a caller sees another caller's cancellation");
                    }
                }
                Err(_elapsed) => find(&ledger, "a caller waits for a dial that nobody makes"),
            }
        });
    }

    fn close_link(&self, from: usize, to: usize) {
        if let (Some(node), Some(other)) = (&self.nodes[from], &self.nodes[to])
            && let Some(link) = node.pool.current(LinkClass::Data, other.name())
        {
            link.close(CloseCode::DONE);
        }
    }

    fn cut(&mut self, from: usize, to: usize) {
        let Wire::Simulated(net, _) = self.cluster.wire() else { unreachable!("storms are simulated") };
        // Hosts are numbered from 1.
        self.cuts.push(net.cut_one_way(Group::of([from + 1]), Group::of([to + 1])));
    }

    fn stop_for_a_while(&mut self, i: usize) {
        let Some(node) = &self.nodes[i] else { return };
        node.pause();
        let (resume, span) = (node.resumer(), Duration::from_millis(self.draws.below(9_000)));
        self.work.spawn(async move {
            tokio::time::sleep(span).await;
            resume();
        });
    }

    /// Shuts a process down in the middle of everything, and starts another in its place.
    async fn drain(&mut self, i: usize) {
        let Some(node) = self.nodes[i].take() else { return };
        node.resume();
        let timeout = Duration::from_secs(self.draws.below(8));
        let began = tokio::time::Instant::now();
        node.stop(timeout).await;
        if began.elapsed() > timeout + Duration::from_millis(300) {
            find(&self.ledger, "a pool takes longer to close than it was given");
        }
        let killed = node.kill(&self.cluster);
        let router = self.router(i);
        self.nodes[i] = Some(self.cluster.restart(killed, router));
    }

    fn restart(&mut self, i: usize) {
        let Some(node) = self.nodes[i].take() else { return };
        let killed = node.kill(&self.cluster);
        let router = self.router(i);
        self.nodes[i] = Some(self.cluster.restart(killed, router));
    }
}
