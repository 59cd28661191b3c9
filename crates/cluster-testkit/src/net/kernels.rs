//! The kernels of the simulated network: they keep a process's lifelines open while it is running or stopped, close
//! them when it ends, and answer connection attempts (port probes). A device in the network may impersonate them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use cluster_failure::{LifelineEnd, PortProbe};
use cluster_lifeline::Keys;
use cluster_manager::host::{LifelineEnded, Lifelines};

use super::{Net, SimNet};

/// How long a port probe waits for an answer.
const PORT_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a kernel retransmits while a path is cut.
pub(super) const SENT_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The forged messages, by observer and impersonated host.
#[derive(Debug, Default)]
pub(super) struct Forged {
    /// The number of the forged end, and whether it was orderly.
    ends: BTreeMap<(usize, usize), (u64, bool)>,
    refused: BTreeSet<(usize, usize)>,
    count: u64,
}

impl Forged {
    pub(super) fn stop(&mut self) {
        self.refused.clear();
    }
}

/// The kernels as one host sees them.
#[derive(Clone)]
pub(crate) struct SimLifelines {
    net: SimNet,
    host: usize,
}

impl fmt::Debug for SimLifelines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SimLifelines").field(&self.host).finish()
    }
}

impl Net {
    /// The host and the socket number of the process bound to an address.
    pub(super) fn process_at(&self, addr: SocketAddr) -> Option<(usize, u64)> {
        let port = self.ports.get(&addr).filter(|port| port.bound)?;
        Some((*self.hosts.get(&addr)?, port.life))
    }

    pub(super) fn way(&self, from: usize, to: usize) -> Option<Duration> {
        let have_power = !self.powered_off.contains(&from) && !self.powered_off.contains(&to);
        let is_open = have_power && !self.rules.is_cut(from, to) && !self.rules.is_held(from, to);
        is_open.then(|| self.rules.model(from, to).unwrap_or(&self.model).latency.highest())
    }
}

impl SimNet {
    /// The kernels as a host sees them.
    pub(crate) fn lifelines(&self, host: usize) -> SimLifelines {
        SimLifelines { net: self.clone(), host }
    }

    /// Silences the kernel of a host until it binds a socket again. Returns `false` if it was silent already.
    pub(crate) fn power_off(&self, host: usize) -> bool {
        self.net.lock().powered_off.insert(host)
    }

    /// Forges the end of a machine's lifelines at these hosts. If `refused`, new connections are refused, too, until
    /// [`heal`](Self::heal).
    pub(crate) fn forge(&self, at: &[usize], about: usize, orderly: bool, refused: bool) {
        let pairs = || at.iter().filter(|host| **host != about).map(|host| (*host, about));
        let mut net = self.net.lock();
        net.forged.count += 1;
        let next = net.forged.count;
        net.forged.ends.extend(pairs().map(|pair| (pair, (next, orderly))));
        net.forged.refused.extend(pairs().filter(|_| refused));
        net.streams.reset(|from, to| pairs().any(|pair| pair == (from, to) || pair == (to, from)));
        drop(net);
        self.note_ends();
    }

    /// Wakes all holders of lifelines to check them, because a process has ended or its end was forged.
    pub(super) fn note_ends(&self) {
        // A `watch` would wake them in a random order.
        self.ends.notify_waiters();
    }
}

impl SimLifelines {
    /// How a lifeline to this process has ended, if it has. Forged ends up to number `since` are older than the
    /// lifeline.
    fn end_of(&self, addr: SocketAddr, (there, life): (usize, u64), since: u64) -> Option<LifelineEnd> {
        let net = self.net.net.lock();
        if net.process_at(addr) != Some((there, life)) {
            return Some(LifelineEnd::Closed);
        }
        let (_, orderly) = net.forged.ends.get(&(self.host, there)).filter(|(at, _)| *at > since)?;
        Some(if *orderly { LifelineEnd::Closed } else { LifelineEnd::Broken })
    }

    async fn ended(self, addr: SocketAddr, process: (usize, u64), since: u64) -> LifelineEnd {
        loop {
            let next_end = self.net.ends.notified();
            if let Some(end) = self.end_of(addr, process, since) {
                loop {
                    let way = self.net.net.lock().way(process.0, self.host);
                    tokio::time::sleep(way.unwrap_or(SENT_AGAIN_AFTER)).await;
                    if way.is_some() {
                        return end;
                    }
                }
            }
            next_end.await;
        }
    }
}

#[async_trait]
impl Lifelines for SimLifelines {
    /// Nothing to do: the network knows which process has an address.
    fn admit(&self, _keys: &Keys) {}

    fn dismiss(&self, _keys: &Keys) {}

    async fn hold(&self, addr: SocketAddr, _keys: &Keys) -> Result<LifelineEnded, String> {
        let (process, since) = {
            let net = self.net.net.lock();
            let process = net.process_at(addr).filter(|(there, _)| {
                net.way(self.host, *there).is_some() && !net.forged.refused.contains(&(self.host, *there))
            });
            (process.ok_or("nobody answers")?, net.forged.count)
        };
        Ok(Box::pin(self.clone().ended(addr, process, since)))
    }

    async fn port_probe(&self, addr: SocketAddr) -> PortProbe {
        let (refused, way) = {
            let net = self.net.net.lock();
            let there = net.hosts.get(&addr).copied();
            let way = there.and_then(|there| Some(net.way(self.host, there)? + net.way(there, self.host)?));
            (there.is_some_and(|there| net.forged.refused.contains(&(self.host, there))), way)
        };
        match way {
            _ if refused => PortProbe::Refused,
            None => {
                tokio::time::sleep(PORT_PROBE_TIMEOUT).await;
                PortProbe::Unanswered
            }
            Some(way) => {
                tokio::time::sleep(way).await;
                if self.net.net.lock().process_at(addr).is_some() { PortProbe::Taken } else { PortProbe::Refused }
            }
        }
    }
}
