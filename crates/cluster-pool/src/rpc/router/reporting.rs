//! The way back of the keyed lane. It is written beside the handlers, which never wait for the path.
//!
//! Long replies take turns, so a short one or an outcome waits for two of them at most.

use std::io;

use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::lanes::ACK_BATCH_MAX;
use crate::gauge::Gauge;
use crate::links::link::Link;
use crate::links::messaging::{DETAILS_MAX, Detail, Handling, Settling, wire};
use crate::links::read_budget::SHORT;
use crate::transport::SendHalf;

/// Unreported bytes behind which a long reply may still queue.
const AHEAD_MAX: usize = 64 << 10;

/// Reports the outcomes and replies of one lane.
#[derive(Debug)]
pub(super) struct Reporter<'a> {
    settling: &'a Settling,
    generation: u64,
    long_turn: Semaphore,
    writing: Gauge,
    ended: CancellationToken,
}

impl<'a> Reporter<'a> {
    pub(super) fn begin(settling: &'a Settling) -> Self {
        Self {
            settling,
            generation: settling.begin_lane(),
            long_turn: Semaphore::new(1),
            writing: Gauge::default(),
            ended: CancellationToken::new(),
        }
    }

    /// Writes until another lane takes over.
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
                is_latest = self.settling.some(self.generation) => match is_latest {
                    true => self.settling.report(ACK_BATCH_MAX).1,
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

    /// Settles an item once its reply is among the next to be written, or the lane has ended.
    pub(super) async fn settle(&self, handling: Handling<'_>, number: u64, detail: Detail) {
        let Some((code, carried)) = detail.as_deref() else { return handling.ended(None) };
        let explain = async {
            let is_long = carried.len() > SHORT;
            let _turn = if is_long { self.long_turn.acquire().await.ok() } else { None };
            self.settling.explain_behind(if is_long { AHEAD_MAX } else { DETAILS_MAX }, number, *code, carried).await;
        };
        match self.ended.run_until_cancelled(explain).await {
            Some(()) => handling.explained(*code),
            None => handling.ended(detail),
        }
    }
}
