//! Real nodes on four threads, and visitors that come and go under new names. The simulator has only one thread.

use std::ops::Range;
use std::time::Duration;

use cluster_manager::pool::transport::LinkClass;
use cluster_manager::{Authority, Cluster, OrderKey, Request};
use outside_tools::stage::{TIMEOUT, checked, until};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;

use crate::traffic::{CALLS_PER_FLOW, ECHO, Journal, Order};
use crate::{TURN, heap};

const ROUNDS: u64 = 150;

/// The heap's growth is measured over the rounds from this one on. They must be many, because the heap also varies by about
/// 20 kB that do not depend on the names, such as tables that grow with the peak number of threads or connections.
const FIRST_MEASURED: u64 = 30;

/// Visitors that fill a node's ring of 1,024 events, with five each.
const PASSERS_BY: usize = 210;

/// Bytes that a node may keep for a name, each in a bounded store: its certificate, which verifies what it has said
/// about others, and its tombstone.
const KEPT_MAX: isize = 1_024 + 512;

struct Fleet {
    authority: Authority,
    journal: Journal,
    residents: Vec<Cluster>,
    flows: u64,
    delivered: usize,
}

impl Fleet {
    async fn start(&self, name: &str) -> Cluster {
        let builder = Cluster::local(name, &self.authority).router(self.journal.router());
        // A reaped member's duplicates are recognised for this long.
        let builder = builder.configure(|config| config.peers.queue_age_max = Duration::from_secs(3));
        let node = builder.start().await.unwrap();
        for resident in &self.residents {
            node.join([resident.local_addr()]).await.unwrap();
            until("it is known", || resident.member(name).is_some()).await;
        }
        node
    }

    async fn end(&self, visitor: Cluster) {
        visitor.shutdown(TIMEOUT).await;
        for resident in &self.residents {
            until("it has left", || resident.member(visitor.node().as_str()).is_none_or(|it| !it.state.is_live()))
                .await;
            let _unless_it_has_followed_the_other = resident.membership().forget(visitor.node()).await;
        }
    }

    async fn call_each_other(&mut self, nodes: &[Cluster]) {
        let mut callers = JoinSet::new();
        for from in nodes {
            for to in nodes {
                for order in [Order::ByKey, Order::ByKey, Order::ByPriority, Order::None] {
                    self.flows += 1;
                    callers.spawn(self.journal.clone().call(from.clone(), to.node().clone(), self.flows, order));
                }
            }
        }
        tokio::time::timeout(TIMEOUT / 2, callers.join_all()).await.expect("every call ends");
    }

    async fn run(&mut self, rounds: Range<u64>) {
        for round in rounds {
            let name = format!("visitor-{round}");
            let visitor = self.start(&name).await;
            self.call_each_other(&[&self.residents[..], std::slice::from_ref(&visitor)].concat()).await;
            self.end(visitor).await;
            self.delivered += self.journal.check();
        }
    }

    /// Ends the data links, whose buffers and tasks depend on the last calls. Returns the tasks and descriptors.
    async fn at_rest(&self) -> [usize; 2] {
        let [a, b] = &self.residents[..] else { unreachable!("there are two") };
        let mut last = [0; 2];
        let mut unchanged = 0;
        until("the nodes are at rest", || {
            if a.links().open(LinkClass::Data) > 0 {
                a.peer(b.node()).unwrap().reconnect();
            }
            let now =
                [Handle::current().metrics().num_alive_tasks(), std::fs::read_dir("/proc/self/fd").unwrap().count()];
            unchanged = if std::mem::replace(&mut last, now) == now { unchanged + 1 } else { 0 };
            // Three seconds or more, which outlasts what QUIC keeps of a closed connection.
            unchanged == 600
        })
        .await;
        last
    }

    /// A visit that removes what depends on the last calls. A request with a key collects the replies that a broken link
    /// has left at a resident. The visitor's end removes what was kept to recognise the duplicates of the others.
    async fn run_quietly(&self, round: u64) {
        let visitor = self.start(&format!("visitor-{round}")).await;
        for from in &self.residents {
            for to in self.residents.iter().chain([&visitor]) {
                let mut request = Request::new(ECHO, "", TIMEOUT);
                request.order_key = Some(OrderKey::of(round));
                from.call(to.node(), request).await.unwrap();
            }
        }
        self.end(visitor).await;
    }

    /// The smaller heap after the last two rounds, which are quiet. A node may keep its last closed peer until the next.
    async fn heap_after(&mut self, rounds: Range<u64>) -> isize {
        let quiet = rounds.end - 2..rounds.end;
        self.run(rounds.start..quiet.start).await;
        self.at_rest().await;
        let mut least = isize::MAX;
        for round in quiet {
            self.run_quietly(round).await;
            self.at_rest().await;
            least = least.min(heap());
        }
        least
    }
}

#[test]
#[ignore = "real time: run by `cargo xtask integration links`"]
fn calls_on_four_threads_keep_order_and_outcomes_and_leave_nothing() {
    let _turn = TURN.lock();
    Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap().block_on(async {
        let authority = Cluster::local_authority("test").unwrap();
        let mut fleet = Fleet { authority, journal: Journal::default(), residents: Vec::new(), flows: 0, delivered: 0 };
        for name in ["a", "b"] {
            fleet.residents.push(fleet.start(name).await);
        }
        for number in 0..PASSERS_BY {
            fleet.end(fleet.start(&format!("passer-{number}")).await).await;
        }
        fleet.run(0..FIRST_MEASURED / 5).await;
        let at_first = fleet.at_rest().await;
        let before = fleet.heap_after(FIRST_MEASURED / 5..FIRST_MEASURED).await;
        let grown = fleet.heap_after(FIRST_MEASURED..ROUNDS).await - before;
        assert_eq!(fleet.at_rest().await, at_first, "tasks and descriptors");
        let calls = (fleet.flows * CALLS_PER_FLOW) as usize;
        assert!(fleet.delivered > calls * 3 / 4, "only {} of {calls} calls were delivered", fleet.delivered);
        let kept = grown / (ROUNDS - FIRST_MEASURED) as isize / fleet.residents.len() as isize;
        assert!(kept <= KEPT_MAX, "each node keeps {kept} bytes for each name");
        checked(3, &format!("{calls} calls with {ROUNDS} visitors; {kept} bytes stay for each"));
    });
}
