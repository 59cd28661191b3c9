//! The program that runs a drawn application on one node: its load, its handlers and what they send.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use cluster_manager::{
    HandlerError, Message, MessageError, NodeId, OrderKey, Outcome, Request, Router, message_fn, request_fn,
};
use cluster_pool::peer::{NotSent, PeerError};
use cluster_pool::transport::CloseCode;
use cluster_testkit::SimNode;
use cluster_types::Seed;
use futures_util::future::{FutureExt, join_all};
use tokio::time::{sleep, sleep_until, timeout_at};

use super::ledger::{Ledger, ORDER, OUTCOME};
use super::model::{Ending, Flow, Hop, Kind, LOAD_START, SECOND, Target, channel};
use super::{isolation, stalls};
use crate::drawing::up_to;

const KEYS: u64 = 8;
const LONG_POLL: Duration = Duration::from_secs(3);

pub(super) async fn run(node: SimNode) -> Result<(), Box<dyn Error + Send + Sync>> {
    let ledger = node.shared::<Ledger>();
    let booted = ledger.now();
    let process = Arc::new(Process {
        names: node.names(),
        node: node.clone(),
        ledger: Arc::clone(&ledger),
        sent: AtomicU64::new(0),
        latest: Mutex::default(),
    });
    node.start(node.builder().router(process.router())).await?;
    for flow in 0..ledger.app.flows.len() {
        node.spawn(Arc::clone(&process).offer_load(flow, booted));
    }
    if let Some(crowd) = &ledger.app.crowd {
        isolation::start(&node, crowd);
    }
    stalls::watch(&node, &ledger).await;
    // The handlers hold the process weakly, or they would keep their own node from ending.
    std::future::pending().await
}

struct Process {
    node: SimNode,
    names: Vec<NodeId>,
    ledger: Arc<Ledger>,
    sent: AtomicU64,
    /// The sequence number of the item whose handler began last, by sender, its boot and key.
    latest: Mutex<BTreeMap<(usize, u64, OrderKey), u64>>,
}

/// One hop of one operation.
#[derive(Debug, Clone, Copy)]
struct Item {
    flow: usize,
    depth: usize,
    operation: usize,
    /// The same with and without faults, which the number of the operation is not.
    seed: Seed,
}

impl Item {
    fn below(self, purpose: &str, bound: u64) -> u64 {
        self.seed.derive(purpose, self.depth as u64).below(0, bound)
    }
}

impl Process {
    fn router(self: &Arc<Self>) -> Router {
        let mut builder = Router::builder();
        for (n, flow) in self.ledger.app.flows.iter().enumerate() {
            for depth in (0..flow.hops.len()).filter(|depth| flow.ending_at(*depth) != Ending::Unserved) {
                let this = Arc::downgrade(self);
                let handle = move |body| Self::handle(Weak::clone(&this), n, depth, body);
                let take = handle.clone();
                let on_message = message_fn(move |_, received| take(received.body).map(|reply| reply.map(drop)));
                builder = builder
                    .on_request(channel(n, depth), request_fn(move |_, body| handle(body)))
                    .on_message(channel(n, depth), on_message);
            }
        }
        builder.build().unwrap()
    }

    /// The times are fixed in advance, so a process that was paused begins all that it has missed.
    async fn offer_load(self: Arc<Self>, flow: usize, booted: Duration) {
        let app = &self.ledger.app;
        let Flow { interval, burst, .. } = app.flows[flow];
        let seed = app.seed.derive("flow", flow as u64).derive("node", self.node.index() as u64);
        let first = LOAD_START + up_to(&mut seed.stream(), interval);
        let mut times: Vec<_> = (0..).map(|n| first + interval * n).take_while(|at| *at < app.load_end()).collect();
        times.extend(burst.into_iter().flat_map(|(at, count)| (0..count).map(move |_| at)));
        times.sort();
        for (n, at) in (0..).zip(times).filter(|(_, at)| *at >= booted) {
            if at > self.ledger.now() {
                sleep_until(self.ledger.instant(at)).await;
            }
            let item = Item { flow, depth: 0, operation: self.ledger.begin(flow), seed: seed.derive("operation", n) };
            self.node.spawn(self.send_hop(item, self.node.index()));
        }
    }

    async fn handle(this: Weak<Self>, flow: usize, depth: usize, mut body: Bytes) -> Result<Bytes, HandlerError> {
        let this = this.upgrade().ok_or_else(|| HandlerError::rejected("the run has ended"))?;
        let [operation, seed, sender, boot, sequence] = [(); 5].map(|()| body.get_u64());
        let item = Item { flow, depth, operation: operation as usize, seed: Seed::new(seed) };
        let line = this.key(item).map(|key| (sender as usize, boot, key));
        let swap_latest = || line.and_then(|line| this.latest.lock().unwrap().insert(line, sequence));
        if let Some(later) = swap_latest().filter(|latest| *latest >= sequence) {
            this.ledger.violate(ORDER, &format!("{sequence} of node {sender} came after {later}: {item:?}"));
        }
        this.work(item).await;
        this.forward(item, sender as usize).await;
        if let Some(other) = swap_latest().filter(|latest| *latest != sequence) {
            this.ledger.violate(ORDER, &format!("{other} of node {sender} began during {sequence}: {item:?}"));
        }
        Ok(vec![0; this.body_len(item, "reply")].into())
    }

    async fn work(&self, item: Item) {
        if let Some(hang) = &self.ledger.app.hang
            && (hang.flow, hang.node) == (item.flow, self.node.index())
            && hang.during.contains(&self.ledger.now())
        {
            sleep_until(self.ledger.instant(hang.during.end)).await;
        } else if self.flow(item).ending_at(item.depth) == Ending::LongPoll {
            sleep(LONG_POLL).await;
        } else if self.hop(item).is_keyed {
            // Gives the next item a chance to overtake.
            sleep(Duration::from_millis(item.below("work", 3))).await;
        }
    }

    async fn forward(self: &Arc<Self>, item: Item, caller: usize) {
        let next = Item { depth: item.depth + 1, ..item };
        let Some(hop) = self.flow(item).hops.get(next.depth) else { return };
        let sending = self.send_hop(next, caller);
        if !self.is_request(item) && self.is_request(next) {
            // Messages are handled one at a time, so a round trip for each would put a burst above capacity.
            self.node.spawn(sending);
        } else if hop.is_spawned {
            let (done, joined) = tokio::sync::oneshot::channel::<()>();
            self.node.spawn(sending.map(|()| drop(done)));
            let _ended = joined.await;
        } else {
            sending.await;
        }
    }

    /// Opens the items at once, so that the operation does not look complete before the future is polled.
    fn send_hop(self: &Arc<Self>, item: Item, caller: usize) -> impl Future<Output = ()> + use<> {
        let own = self.node.index();
        let targets = match self.hop(item).target {
            Target::Next => vec![(own + 1) % self.names.len()],
            Target::Caller => vec![caller],
            Target::Own => vec![own],
            Target::Others => (0..self.names.len()).filter(|node| *node != own).collect(),
        };
        self.ledger.open_items(item.operation, targets.len());
        join_all(targets.into_iter().map(|to| Arc::clone(self).send(item, to))).map(drop)
    }

    async fn send(self: Arc<Self>, item: Item, to: usize) {
        if self.is_request(item) { self.request(item, to).await } else { self.message(item, to).await }
    }

    async fn request(&self, item: Item, to: usize) {
        let timeout = self.flow(item).timeout;
        let mut request = Request::new(channel(item.flow, item.depth), self.body(item), timeout);
        request.order_key = self.key(item);
        // Until the faults end, this process may be paused.
        let due = (self.ledger.now() + timeout).max(self.ledger.app.calm()) + SECOND;
        let Some(reply) = self.outcome(item, due, self.node.cluster().call(&self.names[to], request)).await else {
            return;
        };
        let result = match reply {
            Ok(reply) if self.is_served(item) && reply.body.len() == self.body_len(item, "reply") => Ok(()),
            Ok(reply) => panic!("{item:?} got another's reply, of {} bytes", reply.body.len()),
            Err(MessageError::Peer(PeerError::Refused { code: CloseCode::UNSUPPORTED, .. }))
                if !self.is_served(item) =>
            {
                Ok(())
            }
            Err(error) => Err(format!("{error:?}")),
        };
        self.close(item, result);
    }

    /// Returns once the message is queued.
    async fn message(self: &Arc<Self>, item: Item, to: usize) {
        let mut message = Message::new(channel(item.flow, item.depth), self.body(item));
        message.order_key = self.key(item);
        let due = self.ledger.app.end() - SECOND / 2;
        let ticket = match self.outcome(item, due, self.node.cluster().send(&self.names[to], message)).await {
            Some(Ok(ticket)) => ticket,
            Some(Err(error)) => return self.close(item, Err(error.to_string())),
            None => return,
        };
        let this = Arc::clone(self);
        self.node.spawn(async move {
            let result = match this.outcome(item, due, ticket).await {
                Some(Outcome::Delivered { .. }) if this.is_served(item) => Ok(()),
                Some(Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED))) if !this.is_served(item) => Ok(()),
                Some(outcome) => Err(format!("{outcome:?}")),
                None => return,
            };
            this.close(item, result);
        });
    }

    async fn outcome<T>(&self, item: Item, due: Duration, wait: impl Future<Output = T>) -> Option<T> {
        let outcome = timeout_at(self.ledger.instant(due), wait).await.ok();
        if outcome.is_none() {
            self.ledger.violate(OUTCOME, &format!("{} still waits for {item:?}", self.node.name()));
        }
        outcome
    }

    fn close(&self, item: Item, result: Result<(), String>) {
        // A refusal is the right outcome on an unserved channel, but it is no goodput.
        if self.ledger.close_item(item.operation, result) && self.flow(item).ending != Ending::Unserved {
            self.node.note_success();
        }
    }

    /// Takes the next sequence number, so the item must be sent before anything is awaited.
    fn body(&self, item: Item) -> Vec<u8> {
        let sequence = self.sent.fetch_add(1, Ordering::Relaxed);
        let fields = [item.operation as u64, item.seed.get(), self.node.index() as u64, self.node.boot(), sequence];
        let mut body = vec![0; size_of_val(&fields) + self.body_len(item, "body")];
        let mut head = body.as_mut_slice();
        fields.into_iter().for_each(|field| head.put_u64(field));
        body
    }

    /// The longer a flow's long bodies are, the rarer: they add 100 bytes to the mean.
    fn body_len(&self, item: Item, purpose: &str) -> usize {
        let len_max = self.flow(item).len_max;
        let drawn = item.below(purpose, len_max as u64) as usize;
        if drawn < 100 { len_max - drawn } else { drawn % 64 }
    }

    fn key(&self, item: Item) -> Option<OrderKey> {
        self.hop(item).is_keyed.then(|| OrderKey::of((item.flow, item.depth, item.below("key", KEYS))))
    }

    fn is_request(&self, item: Item) -> bool {
        match self.hop(item).kind {
            Kind::Request => true,
            Kind::Message => false,
            Kind::Either => item.below("kind", 2) == 0,
        }
    }

    fn is_served(&self, item: Item) -> bool {
        self.flow(item).ending_at(item.depth) != Ending::Unserved
    }

    fn flow(&self, item: Item) -> &Flow {
        &self.ledger.app.flows[item.flow]
    }

    fn hop(&self, item: Item) -> Hop {
        self.flow(item).hops[item.depth]
    }
}
