//! Loads that saturate a link: each item waits for credit, and must arrive all the same.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use cluster_manager::{Channel, Cluster, Message, NodeId};
use cluster_pool::link::LinkStream;
use cluster_pool::peer::Priority;
use cluster_pool::router::{ReadLimits, RouterBuilder};
use cluster_pool::{HandlerError, request_fn, stream_fn};
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::counts::Run;
use super::ledger::{End, Kind, Ledger};
use super::traffic::{self, TALK};
use crate::scenario::Load;

const HEAVY: Channel = Channel(14);
const ENDLESS: Channel = Channel(15);
const EVENTS: Channel = Channel(16);

/// The lengths of events, and the pause that gives each a packet of its own.
const EVENT_LENS: [usize; 3] = [1_000, 20, 20];
const EVENT_PAUSE: Duration = Duration::from_millis(2);

/// How long a lagging reader reads nothing, which leaves thousands of packets unread.
const LAG: Duration = Duration::from_secs(6);

/// The time in which each item must arrive.
const WITHIN: Duration = Duration::from_secs(120);

/// So that what they hold up misses its time. Not for ever: a link that has lost against another one ends only with them.
const UNREAD_FOR: Duration = Duration::from_secs(150);

/// Long enough to find a reader that gives up on the rest of a frame after ten seconds.
const SLOW_MS: u64 = 11_000;

/// Adds the handlers of loads to a node's router, and gives it the usual memory in proportion to a stream's credit.
pub(super) fn serve(builder: RouterBuilder, ledger: &Ledger, by: Run, stream_window: u32) -> RouterBuilder {
    let (ledger, of_events) = (ledger.clone(), ledger.clone());
    // A request begins with its number, the time that it takes and the length of its reply.
    let heavy = request_fn(move |_, mut body: Bytes| {
        ledger.counts.asked(by);
        let asked = [(); 3].map(|()| body.try_get_u64_le().ok());
        asked[0].into_iter().for_each(|number| ledger.take(number, by));
        async move {
            let [_, Some(ms), Some(len)] = asked else { return Err(HandlerError::mismatch("it is too short")) };
            tokio::time::sleep(Duration::from_millis(ms)).await;
            Ok(vec![7; len as usize].into())
        }
    });
    let endless =
        stream_fn(|_, mut stream: LinkStream| async move { while stream.write_all(&[7; 4_096]).await.is_ok() {} });
    let events = stream_fn(move |_, stream| write_events(stream, of_events.clone(), by).map(drop));
    let window = stream_window as usize;
    let limits = ReadLimits::default().with_bytes_max(32 * window, 256 * window);
    builder.read_limits(limits).on_request(HEAVY, heavy).on_stream(ENDLESS, endless).on_stream(EVENTS, events)
}

/// The stream begins with its number, and how many bytes of events are wanted.
async fn write_events(mut stream: LinkStream, ledger: Ledger, by: Run) -> io::Result<()> {
    ledger.take(stream.read_u64_le().await?, by);
    let mut left = stream.read_u64_le().await? as usize;
    for len in EVENT_LENS.into_iter().cycle() {
        if left == 0 {
            break;
        }
        stream.write_all(&vec![7; len.min(left)]).await?;
        left = left.saturating_sub(len);
        tokio::time::sleep(EVENT_PAUSE).await;
    }
    stream.shutdown().await
}

/// The sender of a load.
#[derive(Debug, Clone)]
pub(super) struct Loader {
    pub(super) cluster: Cluster,
    pub(super) to: NodeId,
    pub(super) ledger: Ledger,
    pub(super) run: Run,
}

impl Loader {
    /// Sends one item.
    pub(super) async fn one(self, load: Load, len: usize) {
        match load {
            Load::Echoes => self.ask(len, 0, len).await,
            Load::SlowEchoes => self.ask(len, SLOW_MS, len).await,
            Load::LongReplies => self.ask(0, 0, len).await,
            Load::Messages => self.send(len).await,
            Load::Uploads => self.upload(len).await,
            Load::LaggingReaders => {
                let number = self.begin(Kind::Stream);
                let read = tokio::time::timeout(WITHIN, self.read_events_late(number, len)).await;
                self.ledger.end(number, if read == Ok(Some(len)) { End::Done } else { End::Maybe });
            }
            Load::UnreadStreams => {
                let _unread = self.cluster.open_stream(&self.to, ENDLESS, WITHIN).await;
                tokio::time::sleep(UNREAD_FOR).await;
            }
        }
    }

    fn begin(&self, kind: Kind) -> u64 {
        let number = self.ledger.begin(kind, self.run);
        self.ledger.expect(number, &self.cluster, &self.to, WITHIN);
        number
    }

    async fn ask(&self, len: usize, ms: u64, reply_len: usize) {
        let number = self.begin(Kind::Request);
        let mut body = Vec::new();
        [number, ms, reply_len as u64].into_iter().for_each(|field| body.put_u64_le(field));
        body.resize(len.max(body.len()), 7);
        let Ok(peer) = self.cluster.peer(&self.to) else { return self.ledger.end(number, End::NotSent) };
        self.ledger.counts.requested(self.run);
        let reply = peer.request(HEAVY, body, WITHIN).await;
        self.ledger.counts.answered(self.run, reply.is_ok());
        match reply {
            Ok(reply) if reply.body.len() == reply_len => self.ledger.end(number, End::Done),
            Ok(reply) => self.ledger.violation(format!("number {number} got {} B, not {reply_len}", reply.body.len())),
            Err(error) => self.ledger.fail(number, error.fate().into(), &error),
        }
    }

    async fn send(&self, len: usize) {
        let priority = Priority::ALL[len % 3];
        let number = self.begin(Kind::Message(priority));
        let mut body = number.to_le_bytes().to_vec();
        body.resize(len.max(body.len()), 7);
        let message = Message::new(TALK, body).with_priority(priority);
        let queued = self.cluster.send(&self.to, message).await;
        if let Some(ticket) = self.ledger.note_queued(number, self.run, queued) {
            self.ledger.note_outcome(number, self.run, ticket.await);
        }
    }

    /// Returns how many bytes the stream has carried, or `None` if it has failed.
    async fn read_events_late(&self, number: u64, len: usize) -> Option<usize> {
        let mut stream = self.cluster.open_stream(&self.to, EVENTS, WITHIN).await.ok()?;
        stream.write_all(&[number, len as u64].map(u64::to_le_bytes).concat()).await.ok()?;
        tokio::time::sleep(LAG).await;
        let (mut read, mut part) = (0, vec![0; 2_000]);
        while let more @ 1.. = stream.read(&mut part).await.ok()? {
            read += more;
            tokio::time::sleep(5 * EVENT_PAUSE).await;
        }
        Some(read)
    }

    async fn upload(&self, len: usize) {
        let number = self.begin(Kind::Stream);
        let sent = traffic::stream(&self.cluster, &self.to, (number, len.max(8) as u64, true), WITHIN);
        self.ledger.end(number, tokio::time::timeout(WITHIN, sent).await.ok().flatten().unwrap_or(End::Maybe));
    }
}
