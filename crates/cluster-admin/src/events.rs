//! Writes the agent's events to standard output, from a thread of its own: a reader that stalls blocks only this
//! thread.
//!
//! The event bus keeps a bounded number of events. If the thread falls behind, it learns how many it missed, reports
//! that (`lagged`), and continues from a snapshot. A full disk or pipe is a reader that stalls. A closed pipe ends the
//! output and nothing else.

mod json;
mod patient;
#[cfg(test)]
mod tests;
mod text;

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use cluster_manager::shutdown::ShutdownReport;
use cluster_manager::{Delivery, Event, MemberTable, NodeId, Subscription};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::cli::EventFormat;
use crate::texts::Heard;

pub(crate) use json::{Line, body, dated, evidence, streamed, streamed_lag, streamed_text};

/// The first line of the output.
#[derive(Debug)]
pub(crate) struct Ready {
    pub(crate) node: NodeId,
    pub(crate) bind: std::net::SocketAddr,
    pub(crate) advertise: std::net::SocketAddr,
    /// The admin addresses and sockets.
    pub(crate) admin: Vec<String>,
    /// When the process started, since 1970.
    pub(crate) boot: Duration,
}

/// One line of the output.
#[derive(Debug)]
enum Record<'a> {
    Ready(&'a Ready),
    Event { seq: u64, event: &'a Event },
    Lagged { at: Duration, seq: u64, of: &'static str, missed: u64 },
    Snapshot { at: Duration, seq: u64, members: &'a MemberTable, own: &'a NodeId },
    Message { at: Duration, seq: u64, heard: &'a Heard },
    Shutdown(&'a ShutdownReport),
}

/// The writing thread.
#[derive(Debug)]
pub(crate) struct Writer {
    thread: JoinHandle<()>,
    last: SyncSender<ShutdownReport>,
}

impl Writer {
    /// Writes `ready`, then everything that the subscription delivers.
    pub(crate) fn start(
        format: EventFormat,
        ready: Ready,
        events: Subscription<MemberTable, Event>,
        heard: broadcast::Receiver<Arc<Heard>>,
    ) -> io::Result<Self> {
        // Exactly one report is sent.
        let (last, report) = sync_channel(1);
        let thread = std::thread::Builder::new().name("events".into()).spawn(move || {
            if format != EventFormat::None {
                // An error means that the pipe is closed and has no reader any more.
                let _ = write_all(format, &ready, (events, heard), &report);
            }
        })?;
        Ok(Self { thread, last })
    }

    /// Writes the shutdown report, and waits a moment for the reader.
    pub(crate) async fn finish(self, report: ShutdownReport) {
        const TIMEOUT: Duration = Duration::from_millis(500);
        // Fails only if the thread has ended because the pipe was closed.
        let _ = self.last.try_send(report);
        let thread = self.thread;
        let joined = tokio::task::spawn_blocking(move || thread.join());
        // If the reader is still stalled, the rest of the output is lost.
        let _ = tokio::time::timeout(TIMEOUT, joined).await;
    }
}

enum Next {
    Delivery(Delivery<MemberTable, Event>),
    Heard(Arc<Heard>),
    TextsMissed(u64),
}

/// The next event or text; `None` after the last event.
async fn next(
    events: &mut Subscription<MemberTable, Event>,
    heard: &mut broadcast::Receiver<Arc<Heard>>,
) -> Option<Next> {
    tokio::select! {
        biased;
        delivery = events.recv() => delivery.map(Next::Delivery),
        heard = heard.recv() => match heard {
            Ok(heard) => Some(Next::Heard(heard)),
            Err(RecvError::Lagged(missed)) => Some(Next::TextsMissed(missed)),
            // Closed only when the agent stops.
            Err(RecvError::Closed) => events.recv().await.map(Next::Delivery),
        },
    }
}

fn write_all(
    format: EventFormat,
    ready: &Ready,
    (mut events, mut heard): (Subscription<MemberTable, Event>, broadcast::Receiver<Arc<Heard>>),
    report: &Receiver<ShutdownReport>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let say = |say: Record<'_>| {
        let line = match format {
            EventFormat::Json => json::line(&say, ready.boot),
            EventFormat::Text => text::line(&say),
            EventFormat::None => return Ok(()),
        };
        patient::write(&mut io::stdout().lock(), (line + "\n").as_bytes())
    };
    say(Record::Ready(ready))?;
    let started = tokio::time::Instant::now();
    let mut seq = 0;
    let mut lagged = false;
    while let Some(next) = runtime.block_on(next(&mut events, &mut heard)) {
        let delivery = match next {
            Next::Delivery(delivery) => delivery,
            Next::TextsMissed(missed) => {
                seq += 1;
                say(Record::Lagged { at: started.elapsed(), seq, of: "messages", missed })?;
                continue;
            }
            Next::Heard(heard) => {
                seq += 1;
                say(Record::Message { at: started.elapsed(), seq, heard: &heard })?;
                continue;
            }
        };
        let members;
        let event;
        let line = match delivery {
            // The first snapshot contains only this node.
            Delivery::Snapshot { .. } if !lagged => continue,
            Delivery::Snapshot { state, .. } => {
                members = state;
                Record::Snapshot { at: started.elapsed(), seq: seq + 1, members: &members, own: &ready.node }
            }
            Delivery::Event { event: shared, .. } => {
                event = shared;
                Record::Event { seq: seq + 1, event: &event }
            }
            Delivery::Lagged { missed } => {
                lagged = true;
                Record::Lagged { at: started.elapsed(), seq: seq + 1, of: "events", missed }
            }
        };
        seq += 1;
        say(line)?;
    }
    // The shutdown closes the bus and sends its report a moment later. If the agent ends without one, the sender is
    // dropped.
    match report.recv() {
        Ok(report) => say(Record::Shutdown(&report)),
        Err(_dropped) => Ok(()),
    }
}
