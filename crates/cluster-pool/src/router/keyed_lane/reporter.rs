//! Writes the outcomes and replies of the keyed lane back to its sender. It runs beside the handlers, so these never
//! wait for the path.
//!
//! All replies share one stream. For fairness, each channel has a queue for its short replies and one for its long
//! ones, and only the first of each queue may enter the next report. So a channel with many or long replies delays the
//! others little.
//!
//! The two halves meet in the lane's `DeliveryLog`, which holds the outcomes and replies until they are reported. The
//! future of each request calls [`Reporter::reply`] to put its reply there, and [`Reporter::run`] takes out one
//! *report* at a time and writes it.

use std::io;

use cluster_transport::{CloseCode, SendHalf};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::flow::key_order::KeyOrder;
use crate::handler::delivery_log::{DeliveryLog, Handling, is_long_detail};
use crate::link::Link;
use crate::message::{Channel, Detail};
use crate::router::message_lane::ACK_BATCH_MAX;
use crate::router::refusal;
use crate::sync::gauge::Gauge;
use crate::wire;

/// Reports the outcomes and replies of one lane.
#[derive(Debug)]
pub(super) struct Reporter<'a> {
    deliveries: &'a DeliveryLog,
    /// Identifies this lane in the log. After a reconnect, only the latest lane reports.
    generation: u64,
    /// By channel, and whether the replies are long.
    queues: KeyOrder<(Channel, bool)>,
    /// Raised during a write. Only a bug that the simulator plants on purpose reads it.
    writing: Gauge,
    /// Cancelled when [`run`](Self::run) ends, so that no reply waits for it any longer.
    ended: CancellationToken,
}

impl<'a> Reporter<'a> {
    /// Makes this lane the one that reports the log's outcomes. The reporter of an earlier lane then returns.
    pub(super) fn begin(deliveries: &'a DeliveryLog) -> Self {
        Self {
            deliveries,
            generation: deliveries.begin_lane(),
            queues: KeyOrder::default(),
            writing: Gauge::default(),
            ended: CancellationToken::new(),
        }
    }

    /// Writes reports until another lane takes over, or a write fails. Outcomes that were not taken stay in the log for
    /// the next lane.
    ///
    /// If the link winds down, this tells the sender once to begin nothing new. It is not cancel safe, so the stream
    /// must end with it.
    pub(super) async fn run(&self, link: &Link, send: &mut dyn SendHalf) -> io::Result<()> {
        let _ending = self.ended.drop_guard_ref();
        let mut winding_down = std::pin::pin!(link.winding_down());
        let mut sent_go_away = false;
        loop {
            let frames = tokio::select! {
                biased;
                () = &mut winding_down, if !sent_go_away => {
                    sent_go_away = true;
                    wire::go_away()
                }
                is_latest = self.deliveries.has_outcomes(self.generation) => match is_latest {
                    // Taking a report, not writing it, frees room for the waiting replies and for the lane's reader.
                    true => self.deliveries.report(ACK_BATCH_MAX).1,
                    false => return Ok(()),
                },
            };
            let _writing = self.writing.raise(1);
            send.write_all(&frames).await?;
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.get() > 0
    }

    /// Settles a request once its reply is among the next to be written, or the lane has ended.
    ///
    /// A reply that waits for four fifths of the time that is left now is dropped, and the requester gets `DEADLINE`:
    /// behind a queue that long, all would come too late. The requester takes that code as maybe delivered.
    ///
    /// `detail` is `DONE` with the reply, or another code with the reason; `None` stands for a bare `DONE`.
    pub(super) async fn reply(&self, handling: Handling<'_>, channel: Channel, deadline: Instant, detail: Detail) {
        let Some((code, reply, checksum)) = detail.as_deref() else { return handling.ended(None) };
        let position = self.queues.enter((channel, is_long_detail(reply)));
        let explain = async {
            position.first().await;
            // If this is cancelled, it has added nothing.
            self.deliveries.explain_when_next(handling.number(), *code, reply, *checksum).await;
        };
        let stale_at = deadline - deadline.saturating_duration_since(Instant::now()) / 5;
        match self.ended.run_until_cancelled(timeout_at(stale_at, explain)).await {
            // The reply is in the log, so only the outcome is left to record.
            Some(Ok(())) => handling.explained(*code),
            Some(Err(_elapsed)) => handling.ended(refusal(CloseCode::DEADLINE, "")),
            // The log keeps the reply for the sender's next lane, if it has room.
            None => handling.ended(detail),
        }
    }
}
