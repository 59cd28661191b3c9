//! The worlds in which scenarios are played: one trait, three levels of fidelity.

pub(crate) mod engine;
pub(crate) mod hashing;
pub(crate) mod loopback;
pub(crate) mod stack;

use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::internal::ZONE_KEY;
use cluster_types::{Claim, Incarnation, Instant, Life, Member, Metadata, State};

pub(crate) use crate::naming::{ORIGIN_UNIX_MS, addr_of, cluster_name, index_of, name_of};
pub use crate::naming::{Packet, Reported};
pub(crate) use crate::subscriber::Subscriber;

use crate::scenario::Act;
pub use engine::{Traffic, Work};
pub use stack::{Configure, ConfigureOne};

/// What a node knows about a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The address at which others reach it.
    pub addr: SocketAddr,
    /// The run of its process.
    pub life: Option<Life>,
    /// The incarnation of this information: higher is newer.
    pub incarnation: Incarnation,
    /// The member's metadata.
    pub metadata: Metadata,
}

impl View {
    pub(crate) fn of(member: &Member) -> Self {
        let Claim { addr, life, incarnation, .. } = member.claim;
        Self { addr, life: Some(life), incarnation, metadata: member.metadata.clone() }
    }
}

/// Something that was sent to a member that its sender saw alive, and that was not delivered in its time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Undelivered {
    /// The sender.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// The life of the receiver that the sender saw.
    pub life: Life,
    /// When it was sent.
    pub sent: Duration,
    /// When it failed, or when its time was up.
    pub failed: Duration,
    /// What it was, and how it ended.
    pub what: String,
}

/// The metadata of a node after [`Act::Metadata`].
pub(crate) fn metadata(zone: &str, version: u64) -> Metadata {
    let zone = (!zone.is_empty()).then(|| (ZONE_KEY.to_owned(), zone.to_owned()));
    let pairs = zone.into_iter().chain([("version".to_owned(), version.to_string())]);
    Metadata::new(pairs).unwrap_or_else(|e| panic!("a zone and a number are short: {e}"))
}

/// A world of nodes, numbered from 0.
pub trait World {
    /// Applies an act. Returns `false` if this world does not support it.
    fn act(&mut self, act: &Act) -> bool;
    /// Lets virtual time pass.
    fn run_for(&mut self, span: Duration);
    /// The current virtual time.
    fn now(&self) -> Instant;
    /// Everything reported so far, in order.
    fn reports(&self) -> Vec<Reported>;
    /// Makes the world record the packets of membership. Call it before the first node starts.
    fn record_packets(&mut self) {}
    /// These packets, in order; `None` if they are not recorded.
    fn recorded_packets(&self) -> Option<Vec<Packet>> {
        None
    }
    /// The state of node `j` as node `i` sees it; `None` if `i` does not know `j` or is not running.
    fn state(&self, i: usize, j: usize) -> Option<State>;
    /// What node `i` knows about node `j` (or states about itself, if they are the same); `None` if it knows nothing or
    /// is not running.
    fn view(&self, i: usize, j: usize) -> Option<View> {
        let _ = (i, j);
        None
    }
    /// The members that node `i` lists, in the order of their names; `None` if it has no list or is not running.
    fn members(&self, i: usize) -> Option<Vec<Member>> {
        let _ = i;
        None
    }
    /// The lives of a node's processes so far, in order.
    fn lives(&self, node: usize) -> Vec<Life> {
        let _ = node;
        Vec::new()
    }
    /// Subscribers whose snapshot and deltas do not add up to their node's state, and gaps in event numbers, as text.
    fn subscribers_disagree(&self) -> Vec<String> {
        Vec::new()
    }
    /// Node metrics that differ from the world's own counts, as text.
    fn numbers_disagree(&self) -> Vec<String> {
        Vec::new()
    }
    /// What was sent to members that looked alive and was not delivered in time, whatever the cause.
    fn undelivered(&self) -> Vec<Undelivered> {
        Vec::new()
    }
    /// Damaged files that a node overwrote instead of keeping them for inspection, as text.
    fn damaged_files_lost(&self) -> Vec<String> {
        Vec::new()
    }
    /// The number of bytes that all nodes have sent on the wire so far.
    fn bytes_sent(&self) -> u64;
    /// The number of membership bytes, without headers, sent since second `s`; `None` if this world does not know it.
    fn payload_since(&self, s: u64) -> Option<u64> {
        let _ = s;
        None
    }
    /// Problems in a world that has come to rest, beyond what the nodes report, as text.
    fn loose_ends(&self) -> Vec<String>;
    /// The state of the users' links, as text for a report.
    fn peer_reports(&self) -> Vec<String> {
        Vec::new()
    }
    /// Shuts down every process properly. Returns anything left over that should not be, as text.
    fn finish(&mut self) -> Vec<String>;
    /// The hash over all events so far, and their number.
    fn trace_hash(&self) -> (u128, u64);
}
