//! The commands from the handle to the loop.

use std::time::Duration;

use cluster_gossip::{BroadcastError, ForgetError, Grounds, LeaveProgress};
use cluster_types::{Instant, MetadataError, NodeId};
use tokio::sync::oneshot;

use super::metadata_change::MetadataChange;
use crate::joining::join::{JoinReport, JoinSeed};
use crate::report::health::Health;

/// The number of commands that may wait for the loop. They are rare and short; further callers wait.
pub(crate) const COMMANDS_MAX: usize = 64;

/// One command.
#[derive(Debug)]
pub(crate) enum Command {
    Join {
        seeds: Vec<JoinSeed>,
        retry: bool,
        done: oneshot::Sender<JoinReport>,
    },
    /// A discovery has found these addresses.
    Discovered {
        seeds: Vec<JoinSeed>,
    },
    /// A discovery no longer names these addresses.
    Withdrawn {
        seeds: Vec<JoinSeed>,
    },
    /// A discovery that had no answer before has ended a query, and has passed on what it found.
    Queried {
        is_first: bool,
        is_answered: bool,
    },
    /// Answered once this node's own list shows the change.
    SetMetadata {
        change: MetadataChange,
        done: oneshot::Sender<Result<(), MetadataError>>,
    },
    SetHealth(bool),
    Broadcast {
        payload: Vec<u8>,
        done: oneshot::Sender<Result<(), BroadcastError>>,
    },
    /// A member will not return.
    Forget {
        node: NodeId,
        done: oneshot::Sender<Result<(), ForgetError>>,
    },
    /// Leave the cluster; answered when all members have acknowledged.
    Leave {
        /// Set if the node will return within this time.
        back_within: Option<Duration>,
        done: oneshot::Sender<LeaveProgress>,
    },
    /// The progress of the leave, for a caller that stops waiting for it.
    LeaveProgress {
        reply: oneshot::Sender<LeaveProgress>,
    },
    /// What the core knows about a member, and when.
    Explain {
        node: NodeId,
        /// Includes the reason why the last dial of the member failed.
        reply: oneshot::Sender<(Instant, Option<Grounds>, Option<String>)>,
    },
    /// The node's health.
    Health {
        reply: oneshot::Sender<Health>,
    },
    /// The credentials were replaced: sign again.
    Resign,
    /// End the loop.
    Stop {
        done: oneshot::Sender<()>,
    },
}
