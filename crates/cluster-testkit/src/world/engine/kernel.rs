//! The kernels of the engine world. A kernel closes the lifelines of a process that has ended and answers connection
//! attempts at its address, even while the process is stopped. This module also forges such answers, as a device
//! between the nodes could.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_types::{Life, NodeId};

use super::{EngineWorld, SimEvent};

/// A connection attempt times out after this time, as in the driver.
const PORT_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The length of a TCP segment without data.
const SEGMENT_LEN: usize = 52;

/// The state of the lifelines.
#[derive(Debug, Default)]
pub(super) struct Kernels {
    /// Whether the nodes hold lifelines at all.
    pub(super) lifelines: bool,
    /// Pairs of observer and subject: the observer's connection attempts to the subject are answered with a forged
    /// refusal.
    refused: BTreeSet<(usize, usize)>,
}

impl EngineWorld {
    /// Sets whether the nodes hold lifelines.
    #[must_use]
    pub const fn with_lifelines(mut self, held: bool) -> Self {
        self.kernels.lifelines = held;
        self
    }

    /// The kernel of a process that has ended closes its connections.
    pub(super) fn close_lifelines(&mut self, dead: usize) {
        for observer in (0..self.nodes.len()).filter(|&i| i != dead) {
            self.end_lifeline(observer, dead, LifelineEnd::Closed);
        }
    }

    fn end_lifeline(&mut self, observer: usize, about: usize, end: LifelineEnd) {
        let (number, life) = (self.nodes[about].number, self.nodes[about].life());
        let held = self.nodes[observer].links.get(number).is_some_and(|link| link.peer.life.get() == life);
        if self.kernels.lifelines && held && self.nodes[observer].running {
            let node = self.nodes[about].name.clone();
            let ended = SimEvent::LifelineEnd { at: observer, about: Box::new((node, Life::from_raw(life))), end };
            self.transmit(about, observer, SEGMENT_LEN, ended);
        }
    }

    /// A device between the nodes forges packets of a machine: the lifelines to it end. If `refused`, connection
    /// attempts to it are refused, too, until everything is healed.
    pub(super) fn forge(&mut self, at: &[usize], about: usize, end: LifelineEnd, refused: bool) {
        for &observer in at.iter().filter(|observer| **observer != about) {
            if refused {
                self.kernels.refused.insert((observer, about));
            }
            self.end_lifeline(observer, about, end);
        }
    }

    pub(super) fn stop_forging(&mut self) {
        self.kernels.refused.clear();
    }

    /// A node tries to connect to the address of another node's life.
    pub(super) fn port_probe(&mut self, from: usize, node: NodeId, life: Life, addr: std::net::SocketAddr) {
        let there = self.by_addr.get(&addr).copied().filter(|_| self.kernels.lifelines);
        let Some(there) = there else { return };
        let about = Box::new((node, life));
        if self.kernels.refused.contains(&(from, there)) {
            self.push(self.now, SimEvent::PortProbed { at: from, about, port_probe: PortProbe::Refused });
            return;
        }
        let unanswered = SimEvent::PortProbed { at: from, about: about.clone(), port_probe: PortProbe::Unanswered };
        self.push(self.now + PORT_PROBE_TIMEOUT, unanswered);
        self.transmit(from, there, SEGMENT_LEN, SimEvent::PortProbe { at: there, from, about });
    }

    /// The kernel answers a connection attempt, even if the process is stopped.
    pub(super) fn answer_port_probe(&mut self, at: usize, from: usize, about: Box<(NodeId, Life)>) {
        let port_probe = if self.nodes[at].running { PortProbe::Taken } else { PortProbe::Refused };
        self.transmit(at, from, SEGMENT_LEN, SimEvent::PortProbed { at: from, about, port_probe });
    }
}
