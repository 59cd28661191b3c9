//! The acts of a scenario: everything that can be done to a cluster.

use serde::{Deserialize, Serialize};

use super::outline::{Effect, Outline, Row};
use crate::net::LinkModel;
use crate::net::PathFault;

/// A fault of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskFault {
    /// The disk acknowledges a sync without keeping the data: the last writes are lost when the machine goes down.
    LostSync,
    /// When the machine goes down, only half of the last write is on the disk.
    TornWrite,
    /// Reads fail.
    ReadError,
}

/// A fault of the name service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NameFault {
    /// It never answers.
    Hang,
    /// It answers this many milliseconds late.
    Late(u64),
    /// It knows no names.
    Unknown,
    /// It resolves every name to these nodes. Numbers without a node stand for addresses that never answer.
    Wrong(Vec<usize>),
}

/// A way to saturate a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Load {
    /// Long requests whose replies are as long.
    Echoes,
    /// The same, to a handler that takes eleven seconds.
    SlowEchoes,
    /// Short requests with long replies.
    LongReplies,
    /// Long messages of all priorities.
    Messages,
    /// Streams that are written to their end and confirmed.
    Uploads,
    /// Streams on which the receiver writes without end, and which nobody reads.
    UnreadStreams,
    /// Streams on which the receiver writes long and short events in turn, and which are read late and slowly.
    LaggingReaders,
}

/// One act applied to a world.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(alias = "fault")]
pub enum Act {
    /// A process starts, for the first time or again, and joins through these nodes. Numbers without a node are seeds
    /// that never answer.
    Start {
        /// The node.
        node: usize,
        /// The nodes it joins through.
        seeds: Vec<usize>,
    },
    /// A new node, with the next free number, starts at the address of a node whose process has ended.
    StartAt {
        /// The new node.
        node: usize,
        /// The node whose address it takes.
        place: usize,
        /// The nodes it joins through.
        seeds: Vec<usize>,
    },
    /// A process dies without warning.
    Crash(usize),
    /// A process is told to leave the cluster and stop, with a timeout of 8 s. A system that awaits
    /// [`SimNode::stopping`](crate::SimNode::stopping) does that itself, as it does for [`Act::GoAway`].
    Leave(usize),
    /// A process is told to stop for a planned restart: it keeps its place for so long.
    GoAway {
        /// The node.
        node: usize,
        /// When it promises to be back, in milliseconds from now.
        back_within_ms: u64,
    },
    /// The machine of a node whose process has ended gets another address, at which the next process starts.
    Move(usize),
    /// A process is paused, as by SIGSTOP.
    Pause(usize),
    /// A process is half dead: its membership loop and its users' tasks stop, but its transport still acknowledges what
    /// arrives.
    HalfStop(usize),
    /// Everything in a process that was paused or blocked resumes.
    Resume(usize),
    /// A node's disk contents are lost, with its key, certificate and secret. It gets new ones at the next start.
    /// The node need not be down: a running process goes on, and the files that it has open fail with `NotFound`.
    Wipe(usize),
    /// Sets how long each write to a node's disk takes and whether the disk is full, from now on.
    Disk {
        /// The node.
        node: usize,
        /// The extra time per write, in milliseconds.
        slow_by_ms: u64,
        /// Whether writes fail because the disk is full.
        full: bool,
    },
    /// Sets or clears a fault of a node's disk.
    DiskFault {
        /// The node.
        node: usize,
        /// The fault; `None` clears it.
        fault: Option<DiskFault>,
    },
    /// The last packets a node sent arrive once more, even if the process that sent them has ended.
    Echo(usize),
    /// A running node gets a new certificate and presents it from now on.
    Rotate {
        /// The node.
        node: usize,
        /// The certificate's lifetime in seconds. Once it has expired without being replaced, no new links to or from
        /// the node can be made.
        valid_s: u64,
    },
    /// A node's public address changes, as when a NAT forgets its mapping: its packets now come from another port or
    /// address, and packets to the old one are lost. Packets to the address it is bound to still arrive.
    Rebind(usize),
    /// Sets a fault of the name service; `None` clears it.
    Names(Option<NameFault>),
    /// The user's tasks on a node block. The node itself keeps running.
    BlockApplication(usize),
    /// Packets from the first group no longer reach the second.
    Cut {
        /// The senders.
        from: Vec<usize>,
        /// The receivers.
        to: Vec<usize>,
    },
    /// Packets no longer pass between the two groups, in either direction.
    Split(Vec<usize>, Vec<usize>),
    /// Adds a fault to the paths from the first group to the second, on top of any other faults.
    Fault {
        /// The number by which [`Act::Mend`] refers to this fault.
        id: u32,
        /// The senders.
        from: Vec<usize>,
        /// The receivers.
        to: Vec<usize>,
        /// The fault.
        fault: PathFault,
    },
    /// Removes the faults with this number and no others.
    Mend(u32),
    /// A device in the network impersonates a machine: it ends the machine's lifelines at these observers.
    Forge {
        /// The observers whose lifelines end.
        at: Vec<usize>,
        /// The impersonated node.
        about: usize,
        /// Whether the lifelines are closed in order, as by a restarting proxy, or reset, as by a firewall.
        orderly: bool,
        /// Whether new connections to the machine are refused until the next [`Act::Heal`].
        refused: bool,
    },
    /// Removes all network faults. The paths behave as the last [`Act::Links`] says.
    Heal,
    /// Sets the model of all paths from now on.
    Links(LinkModel),
    /// Sets a node's wall clock forward or back.
    StepWallClock {
        /// The node.
        node: usize,
        /// The change in milliseconds; negative sets the clock back.
        by_ms: i64,
    },
    /// A node's wall clock runs fast or slow from now on.
    Drift {
        /// The node.
        node: usize,
        /// The drift in parts per million.
        ppm: i64,
    },
    /// A node closes its links to another node. They are dialled again when needed.
    CloseLinks {
        /// The node that closes its links.
        node: usize,
        /// The node at the other end.
        to: usize,
    },
    /// A node changes its metadata: its zone and a version number that identifies the change.
    Metadata {
        /// The node.
        node: usize,
        /// Its new failure domain; an empty string means none.
        zone: String,
        /// The number of this change.
        version: u64,
    },
    /// A node broadcasts a message to all members.
    Broadcast {
        /// The sender.
        node: usize,
        /// The size of the message in bytes.
        bytes: usize,
    },
    /// A node sends data to another on a user stream.
    Transfer {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
        /// The number of bytes.
        bytes: u64,
    },
    /// A node sends another many messages of all priorities at once, possibly more than its queue holds. The outcome of
    /// each is known.
    Burst {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
        /// The number of messages.
        messages: u64,
    },
    /// A node gives its link to another more to carry than its credit allows. Everything must arrive within two minutes.
    Saturate {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
        /// What is sent.
        load: Load,
        /// How many are begun at once.
        count: u64,
        /// The length of the longest; every third is shorter.
        bytes: usize,
    },
    /// Two nodes exchange messages back and forth over their peers.
    PingPong {
        /// The node that sends first.
        from: usize,
        /// The node that replies.
        to: usize,
        /// The number of round trips.
        rounds: u64,
    },
    /// The machine of a node whose process has ended gets the address at which another node first started, as a pod
    /// may. No machine may have that address any more, so the other node must have [moved](Act::Move).
    MoveTo {
        /// The node.
        node: usize,
        /// The node whose first address it gets.
        place: usize,
    },
}

impl Act {
    /// One row for each act: all that validation, shrinking, the nemesis and the picture need to know of it.
    pub(crate) fn row(&mut self) -> Row<'_> {
        use Effect::{Ends, Mends, Once, Paths, Resumes, Sends, Sets, Starts, Stops, Unlinks};
        let row = Row::new;
        match self {
            Self::Start { node, seeds } => row(Starts, "start".into()).of(node).among(seeds),
            Self::StartAt { node, place, seeds } => row(Starts, "start".into()).of(node).of(place).among(seeds),
            Self::Crash(node) => row(Ends, "crash".into()).of(node),
            Self::Leave(node) | Self::GoAway { node, .. } => row(Ends, "leave".into()).of(node),
            Self::Move(node) => row(Once, "moves to another address".into()).of(node),
            Self::MoveTo { node, place } => row(Once, "moves to another's former address".into()).of(node).of(place),
            Self::Pause(node) => row(Stops("pause"), "stopped".into()).of(node),
            Self::HalfStop(node) => {
                row(Stops("half-stop"), "its loop is stopped, its transport is not".into()).of(node)
            }
            Self::BlockApplication(node) => row(Stops("block"), "its users' tasks are blocked".into()).of(node),
            Self::Resume(node) => row(Resumes, "resumes".into()).of(node),
            Self::Wipe(node) => row(Once, "loses its disk".into()).of(node),
            Self::Disk { node, slow_by_ms, full } => {
                let label = format!("each write takes {slow_by_ms} ms, full: {full}");
                row(Sets("disk", *slow_by_ms > 0 || *full), label).of(node)
            }
            Self::DiskFault { node, fault } => {
                row(Sets("disk", fault.is_some()), fault.map(|fault| format!("{fault:?}")).unwrap_or_default()).of(node)
            }
            Self::Echo(node) => row(Once, "its last packets arrive again".into()).of(node),
            Self::Rotate { node, valid_s } => row(Once, format!("gets a new certificate, for {valid_s} s")).of(node),
            Self::Rebind(node) => row(Unlinks, "is seen at another address".into()).of(node),
            Self::Names(None) => row(Sets("names", false), String::new()),
            Self::Names(Some(fault)) => match (row(Sets("names", true), format!("names: {fault:?}")), fault) {
                (row, NameFault::Wrong(nodes)) => row.among(nodes),
                (row, _) => row,
            },
            Self::Cut { from, to } => row(Paths("cut"), format!("cut {from:?} -> {to:?}")).among(from).among(to),
            Self::Split(left, right) => row(Paths("cut"), format!("cut {left:?} | {right:?}")).among(left).among(right),
            Self::Fault { from, to, fault, .. } => {
                let (kind, what) = match fault {
                    PathFault::Cut => ("cut", "cut".to_owned()),
                    PathFault::Hold => ("hold", "clogged".to_owned()),
                    PathFault::Like(model) => ("rough", format!("{model:?}")),
                };
                row(Paths(kind), format!("{what} {from:?} -> {to:?}")).among(from).among(to)
            }
            Self::Mend(_) => row(Mends, String::new()),
            Self::Heal => row(Once, "all paths are healed".into()),
            Self::Links(model) => row(Sets("rough", true), format!("all paths: {model:?}")),
            Self::Forge { at, about, .. } => row(Unlinks, format!("is reported dead to {at:?}")).of(about).among(at),
            Self::StepWallClock { node, by_ms } => {
                row(Once, format!("its wall clock is stepped by {by_ms} ms")).of(node)
            }
            Self::Drift { node, ppm } => {
                row(Sets("clock", *ppm != 0), format!("its wall clock drifts by {ppm} ppm")).of(node)
            }
            Self::CloseLinks { node, to } => row(Unlinks, format!("closes its links to {to}")).of(node).of(to),
            Self::Metadata { node, zone, version } => {
                row(Sends, format!("sets metadata {version}, zone {zone:?}")).of(node)
            }
            Self::Broadcast { node, bytes } => row(Sends, format!("broadcasts {bytes} B")).of(node),
            Self::Transfer { from, to, bytes } => row(Sends, format!("sends {bytes} B to {to}")).of(from).of(to),
            Self::Burst { from, to, messages } => {
                row(Sends, format!("sends {messages} messages to {to} at once")).of(from).of(to)
            }
            Self::Saturate { from, to, load, count, .. } => {
                row(Sends, format!("begins {count} {load:?} with {to}")).of(from).of(to)
            }
            Self::PingPong { from, to, rounds } => {
                row(Sends, format!("plays {rounds} rounds with {to}")).of(from).of(to)
            }
        }
    }

    /// Its row, to be read only.
    pub(crate) fn outline(&self) -> Outline {
        self.clone().row().into()
    }

    /// Whether the act needs handlers that only the testkit's own nodes have.
    pub(crate) const fn needs_our_handlers(&self) -> bool {
        matches!(self, Self::Transfer { .. } | Self::Burst { .. } | Self::Saturate { .. } | Self::PingPong { .. })
    }

    /// Whether both are the same variant, aimed at the same nodes: the later one replaces what the earlier one set.
    pub(crate) fn sets_the_same_as(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other) && self.outline().nodes == other.outline().nodes
    }

    /// Whether the act loses a disk or breaks its guarantees.
    pub(crate) const fn breaks_a_disk(&self) -> bool {
        use DiskFault::{LostSync, TornWrite};
        matches!(self, Self::Wipe(_) | Self::DiskFault { fault: Some(LostSync | TornWrite), .. })
    }
}
