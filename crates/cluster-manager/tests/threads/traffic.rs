//! Mixed calls between real nodes, and the check of their order and outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use cluster_manager::{
    Channel, Cluster, Fate, Message, NodeId, OrderKey, Outcome, Priority, Request, Router, message_fn, request_fn,
};
use cluster_types::Seed;
use futures_util::FutureExt;
use outside_tools::stage::TIMEOUT;

/// Its handlers get tasks of their own. Those of the other channel mostly do not.
const COMPUTES: Channel = Channel(1);
const PROMPT: Channel = Channel(2);

/// Echoes, without an entry in the journal.
pub(crate) const ECHO: Channel = Channel(3);

pub(crate) const CALLS_PER_FLOW: u64 = 16;

/// A flow and a position in it.
type Item = (u64, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    ByKey,
    ByPriority,
    None,
}

/// What handlers have done, and what callers were told.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    /// By flow, the position of each handler as it begins and again as it ends.
    steps: BTreeMap<u64, Vec<u64>>,
    ordered: BTreeSet<u64>,
    delivered: Vec<Item>,
    not_sent: Vec<Item>,
}

impl Journal {
    pub(crate) fn router(&self) -> Router {
        let router = Router::new();
        router.on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
        for channel in [COMPUTES, PROMPT] {
            let journal = self.clone();
            let answer = move |_, body| journal.clone().handle(channel, body).map(Ok);
            router.on_request(channel, request_fn(answer)).unwrap();
            let journal = self.clone();
            let take = message_fn(move |_, received| journal.clone().handle(channel, received.body).map(|_| Ok(())));
            router.on_message(channel, take).unwrap();
        }
        router
    }

    async fn handle(self, channel: Channel, body: Bytes) -> Bytes {
        let mut head = &body[..];
        let flow = head.get_u64();
        let position = head.get_u64();
        let step = || self.0.lock().unwrap().steps.entry(flow).or_default().push(position);
        step();
        let began = Instant::now();
        while channel == COMPUTES && began.elapsed() < Duration::from_micros(120) {}
        tokio::task::yield_now().await;
        step();
        body
    }

    /// Makes the calls of one flow. It abandons some requests, and now and then breaks its link.
    pub(crate) async fn call(self, from: Cluster, to: NodeId, flow: u64, order: Order) {
        if order != Order::None {
            self.0.lock().unwrap().ordered.insert(flow);
        }
        let mut draws = Seed::new(flow).stream();
        let key = (order == Order::ByKey).then(|| OrderKey::of(flow));
        let mut tickets = Vec::new();
        for position in 0..CALLS_PER_FLOW {
            let channel = if draws.below(4) == 0 { COMPUTES } else { PROMPT };
            let mut body = [flow, position].map(u64::to_be_bytes).concat();
            body.resize(if draws.below(8) == 0 { 20_000 } else { 100 }, 0);
            if draws.below(200) == 0
                && let Ok(peer) = from.peer(&to)
            {
                peer.reconnect();
            }
            if order == Order::ByPriority || order == Order::ByKey && draws.below(2) == 0 {
                let mut message = Message::new(channel, body).with_priority(Priority::ALL[flow as usize % 3]);
                message.order_key = key;
                tickets.push((position, from.send(&to, message).await.unwrap()));
                continue;
            }
            let mut request = Request::new(channel, body.clone(), TIMEOUT);
            request.order_key = key;
            let result = tokio::select! {
                biased;
                result = from.call(&to, request) => result,
                () = tokio::task::yield_now(), if draws.below(6) == 0 => continue,
            };
            match result {
                Ok(reply) => {
                    assert_eq!(reply.body, body);
                    self.0.lock().unwrap().delivered.push((flow, position));
                }
                Err(error) if error.fate() == Fate::NotSent => self.0.lock().unwrap().not_sent.push((flow, position)),
                Err(_maybe_delivered) => {}
            }
        }
        for (position, ticket) in tickets {
            let outcome = ticket.await;
            assert!(matches!(outcome, Outcome::Delivered { .. }), "both processes live, but: {outcome}");
            self.0.lock().unwrap().delivered.push((flow, position));
        }
    }

    /// Checks and clears the journal. Returns how many calls were delivered.
    pub(crate) fn check(&self) -> usize {
        let Entries { steps, ordered, delivered, not_sent } = std::mem::take(&mut *self.0.lock().unwrap());
        let count =
            |(flow, position): Item| steps.get(&flow).into_iter().flatten().filter(|it| **it == position).count();
        for (flow, steps) in &steps {
            assert!(!ordered.contains(flow) || steps.is_sorted(), "flow {flow} is out of order: {steps:?}");
            assert!(steps.iter().all(|position| count((*flow, *position)) <= 2), "flow {flow} repeats: {steps:?}");
        }
        assert_eq!(delivered.iter().find(|item| count(**item) != 2), None, "delivered, but not handled");
        assert_eq!(not_sent.iter().find(|item| count(**item) != 0), None, "not sent, but handled");
        delivered.len()
    }
}
