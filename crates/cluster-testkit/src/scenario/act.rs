//! The acts of a scenario: everything that can be done to a cluster.

use serde::{Deserialize, Serialize};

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
}

/// One act applied to a world.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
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
    /// A process is told to leave the cluster and stop.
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
    /// Removes the fault with this number and no other.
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
}
