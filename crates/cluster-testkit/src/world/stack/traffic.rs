//! The background traffic of a stack world. Every node talks to three others, with messages of three priorities,
//! requests, and streams that are finished or abandoned. Sometimes two callers request the same link, and one of them
//! gives up. Each item has a number, and the ledger records how it ended on both sides.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::{Channel, Cluster, Message, NodeId};
use cluster_pool::link::LinkStream;
use cluster_pool::peer::Priority;
use cluster_pool::pool::{DialError, PoolError};
use cluster_pool::router::{RouterBuilder, StreamHandler};
use cluster_pool::{Context, Received, message_fn, request_fn};
use cluster_types::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::counts::Run;
use super::ledger::{End, Kind, Ledger};
use crate::host::gate::Gate;
use crate::{reachable, sometimes};

pub(super) const TALK: Channel = Channel(11);
const ASK: Channel = Channel(12);
const LOAD: Channel = Channel(13);

/// The pause between two items that a node sends: the minimum, and the range of the random part.
const PAUSE_MS: (u64, u64) = (500, 3_000);

/// Messages that wait for longer are not sent.
const TIME_TO_LIVE: Duration = Duration::from_secs(8);

/// A request or a stream is given up after this time.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest stream, in bytes.
const STREAM_MAX: u64 = 20_000;

fn number_of(body: &[u8]) -> Option<u64> {
    body.first_chunk().map(|number| u64::from_le_bytes(*number))
}

/// Adds the handlers of the traffic to a node's router. Each message and each request takes `handling`.
pub(super) fn serve(builder: RouterBuilder, ledger: &Ledger, by: Run, handling: Duration) -> RouterBuilder {
    let talk = ledger.clone();
    let ask = ledger.clone();
    builder
        .on_message(
            TALK,
            message_fn(move |_from: Context, message: Received| {
                talk.counts.taken(by);
                number_of(&message.body).into_iter().for_each(|number| talk.take(number, by));
                async move {
                    take_time(handling).await;
                    Ok(())
                }
            }),
        )
        .on_request(
            ASK,
            request_fn(move |_from: Context, body: Bytes| {
                ask.counts.asked(by);
                number_of(&body).into_iter().for_each(|number| ask.take(number, by));
                async move {
                    take_time(handling).await;
                    Ok(body)
                }
            }),
        )
        .on_stream(LOAD, Arc::new(Load(ledger.clone(), by)))
}

/// Does not even yield if the span is zero.
async fn take_time(span: Duration) {
    if !span.is_zero() {
        tokio::time::sleep(span).await;
    }
}

/// Reads a stream to its end, and answers with its number if it was complete.
#[derive(Debug)]
struct Load(Ledger, Run);

#[async_trait]
impl StreamHandler for Load {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut bytes = Vec::new();
        let whole = stream.recv.read_to_end(&mut bytes).await.is_ok();
        let Some(number) = number_of(&bytes).filter(|_| whole) else { return };
        self.0.take(number, self.1);
        if stream.send.write_all(&number.to_le_bytes()).await.is_ok() {
            stream.send.finish();
        }
    }
}

/// One node's part of the traffic.
#[derive(Debug)]
pub(super) struct Talker {
    pub(super) cluster: Cluster,
    pub(super) ledger: Ledger,
    pub(super) run: Run,
    pub(super) draws: Rng,
    /// Runs the tasks that wait for outcomes.
    pub(super) tasks: Gate,
    /// Nothing new is sent after this time.
    pub(super) until: Instant,
}

impl Talker {
    /// Sends items at random intervals until `until`.
    pub(super) async fn talk(mut self) {
        while Instant::now() < self.until {
            tokio::time::sleep(Duration::from_millis(PAUSE_MS.0 + self.draws.below(PAUSE_MS.1))).await;
            let Some(to) = self.pick_node() else { continue };
            match self.draws.below(10) {
                0..=4 => self.send(to).await,
                5 | 6 => self.ask(to),
                7 => self.want_link(to),
                _ => self.load(to),
            }
        }
    }

    /// One of three other nodes. Connections to all nodes would be more than any database has.
    fn pick_node(&mut self) -> Option<NodeId> {
        let own = self.cluster.node().clone();
        let members = self.cluster.members().into_iter().filter(|member| member.state.is_live());
        let names: Vec<NodeId> = members.map(|member| member.node).collect();
        let at = names.iter().position(|name| *name == own)?;
        let away = [1, 2, names.len() / 2][self.draws.below(3) as usize];
        names.get((at + away) % names.len()).filter(|name| **name != own).cloned()
    }

    async fn send(&mut self, to: NodeId) {
        let priority = [Priority::High, Priority::Normal, Priority::Low][self.draws.below(3) as usize];
        let number = self.ledger.begin(Kind::Message(priority), self.run);
        let message = Message::new(TALK, number.to_le_bytes().to_vec());
        let message = message.with_priority(priority).with_time_to_live(TIME_TO_LIVE);
        let (ledger, run) = (self.ledger.clone(), self.run);
        ledger.expect(number, &self.cluster, &to, TIME_TO_LIVE);
        let queued = self.cluster.send(&to, message).await;
        let Some(ticket) = ledger.note_queued(number, run, queued) else { return };
        self.tasks.spawn_here(async move {
            let outcome = ticket.await;
            sometimes!(End::from(&outcome) == End::Maybe, "it is unknown whether a test message was delivered");
            ledger.note_outcome(number, run, outcome);
        });
    }

    fn ask(&self, to: NodeId) {
        let number = self.ledger.begin(Kind::Request, self.run);
        self.ledger.expect(number, &self.cluster, &to, TIMEOUT);
        let (cluster, ledger, run) = (self.cluster.clone(), self.ledger.clone(), self.run);
        self.tasks.spawn_here(async move {
            let reply = match cluster.peer(&to) {
                Ok(peer) => {
                    ledger.counts.requested(run);
                    let reply = peer.request(ASK, number.to_le_bytes().to_vec(), TIMEOUT).await;
                    ledger.counts.answered(run, reply.is_ok());
                    reply.map_err(Into::into)
                }
                Err(error) => Err(error),
            };
            let end = reply.as_ref().map_or_else(|error| error.fate().into(), |_reply| End::Done);
            sometimes!(end == End::NotSent, "a request was certainly not handled");
            match reply {
                Ok(_) => ledger.end(number, end),
                Err(error) => ledger.fail(number, end, &error),
            }
        });
    }

    /// Sends a stream that is finished or abandoned.
    fn load(&mut self, to: NodeId) {
        let (number, len) = (self.ledger.begin(Kind::Stream, self.run), 8 + self.draws.below(STREAM_MAX));
        let whole = self.draws.below(4) > 0;
        if whole {
            self.ledger.expect(number, &self.cluster, &to, TIMEOUT);
        }
        let (cluster, ledger) = (self.cluster.clone(), self.ledger.clone());
        self.tasks.spawn_here(async move {
            let sent = tokio::time::timeout(TIMEOUT, stream(&cluster, &to, (number, len, whole), TIMEOUT)).await;
            let end = match sent {
                Ok(Some(end)) => end,
                // The stream was never finished, so no handler may consider it complete.
                Ok(None) | Err(_) if !whole => End::NotSent,
                Ok(None) | Err(_) => End::Maybe,
            };
            if end == End::Done {
                reachable!("a test stream is acknowledged");
            }
            ledger.end(number, end);
        });
    }

    /// Two callers request the same link, and one of them gives up.
    fn want_link(&mut self, to: NodeId) {
        let given_up = Duration::from_micros(self.draws.below(3_000));
        let (canceller, wanted) = (self.cluster.clone(), to.clone());
        self.tasks.spawn_here(async move {
            // It does not matter whether the link is up by then.
            let _ = tokio::time::timeout(given_up, canceller.link(&wanted)).await;
        });
        let (cluster, ledger, run) = (self.cluster.clone(), self.ledger.clone(), self.run);
        let number = ledger.begin(Kind::Link, run);
        self.tasks.spawn_here(async move {
            let link = cluster.link(&to).await;
            let cancelled =
                matches!(&link, Err(PoolError::Dial { source, .. }) if matches!(**source, DialError::Closing));
            // While a node shuts down, all its dials are cancelled.
            if cancelled && cluster.member(cluster.node().as_str()).is_some_and(|own| own.state.is_live()) {
                ledger.violation(format!("a caller on {run:?} dialling {to} got another caller's cancellation"));
            }
            ledger.end(number, End::Maybe);
        });
    }
}

/// Sends `messages` messages at once and waits for their outcomes.
pub(super) async fn burst(cluster: Cluster, to: NodeId, ledger: Ledger, run: Run, messages: u64) {
    let Ok(peer) = cluster.peer(&to) else { return };
    let mut waiting = Vec::new();
    for n in 0..messages {
        let priority = [Priority::Low, Priority::Normal, Priority::High][(n % 3) as usize];
        let number = ledger.begin(Kind::Message(priority), run);
        let mut body = number.to_le_bytes().to_vec();
        body.resize(if n % LONG_EVERY == LONG_EVERY / 3 { LONG_LEN } else { BURST_LEN }, 7);
        match peer.try_send(Message::new(TALK, body).with_priority(priority).with_time_to_live(TIME_TO_LIVE)) {
            Ok(ticket) => {
                ledger.counts.queued(run);
                ledger.expect(number, &cluster, &to, TIME_TO_LIVE);
                waiting.push((number, ticket));
            }
            Err(_rejected) => {
                ledger.counts.rejected(run);
                ledger.end(number, End::NotSent);
            }
        }
    }
    let ledger = &ledger;
    let outcomes =
        waiting.into_iter().map(|(number, ticket)| async move { ledger.note_outcome(number, run, ticket.await) });
    futures_util::future::join_all(outcomes).await;
}

/// The length of a message, in bytes; a few dozen of them fill a lane.
const BURST_LEN: usize = 2_000;

/// One message in so many is longer than a stream accepts at once, so its link may close while it is being written.
const LONG_EVERY: u64 = 96;
const LONG_LEN: usize = 1 << 20;

/// Sends a stream and waits for the answer, or abandons it. Returns `None` if it failed before that.
pub(super) async fn stream(
    cluster: &Cluster,
    to: &NodeId,
    (number, len, whole): (u64, u64, bool),
    timeout: Duration,
) -> Option<End> {
    // One in four has its own connection.
    let opened = if number.is_multiple_of(4) {
        cluster.open_bulk(to, LOAD, timeout).await
    } else {
        cluster.open_stream(to, LOAD, timeout).await
    };
    let mut stream = opened.ok()?;
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.resize(usize::try_from(len).unwrap_or(8), 7);
    stream.send.write_all(&bytes).await.ok()?;
    if !whole {
        return Some(End::NotSent);
    }
    stream.send.finish();
    let mut answer = [0; 8];
    stream.recv.read_exact(&mut answer).await.ok()?;
    (u64::from_le_bytes(answer) == number).then_some(End::Done)
}
