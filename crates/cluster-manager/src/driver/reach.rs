//! Checks whether members can be dialled at the addresses that they advertise. A member with an address that no one can
//! dial looks healthy to all, until the first request to it fails.
//!
//! A member whose link leads to its advertised address has proven it. Every other member, such as a seed that was
//! reached at another of its addresses, is dialled there once. If it does not answer, it is told so, and the check is repeated every minute.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use cluster_pool::ConnectionPool;
use cluster_pool::link::Link;
use cluster_types::{Instant, NodeId};
use futures_util::future::join_all;
use tokio::sync::mpsc;

/// The kind of the frame that carries the result on a control link. Its body is one byte, 1 for "reached", and the
/// address. Membership uses lower numbers.
pub(super) const KIND: u16 = 64;

/// No address is longer than this.
const FRAME_LEN_MAX: usize = 128;

/// How long a member has to answer at its address: enough for a dial that needs another local port.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two checks.
const AGAIN: Duration = Duration::from_secs(60);

/// The number of results that may wait for the loop; more wait in their tasks.
const NEWS_MAX: usize = 16;

/// The number of members checked at the same time; others are not checked.
const LOOKED_FOR_MAX: usize = 64;

/// How often this node checks whether its machine still has its addresses, and how long one must be missing to count as
/// gone.
const OWN_EVERY: Duration = Duration::from_secs(5);
const GONE_AFTER: Duration = Duration::from_secs(10);

/// A member that does not answer at an address; without an address, the member's check has ended.
pub(super) type Report = (NodeId, Option<SocketAddr>);

/// The results of the checks.
#[derive(Debug)]
pub(super) struct Reach {
    pub(super) news: mpsc::Receiver<Report>,
    sender: mpsc::Sender<Report>,
    looked_for: BTreeSet<NodeId>,
    /// Members that do not answer at their advertised address.
    not_reached: BTreeMap<NodeId, SocketAddr>,
    /// Members that say the same of this node.
    unreached_by: BTreeMap<NodeId, SocketAddr>,
    own: OwnAddresses,
}

impl Reach {
    /// For a node that needs one address of each of these groups.
    pub(super) fn new(own: Vec<Vec<IpAddr>>) -> Self {
        let (sender, news) = mpsc::channel(NEWS_MAX);
        Self {
            news,
            sender,
            looked_for: BTreeSet::new(),
            not_reached: BTreeMap::new(),
            unreached_by: BTreeMap::new(),
            own: OwnAddresses { watched: own, ..OwnAddresses::default() },
        }
    }

    /// Returns the check for a link that has come up; `None` if its peer has proven its address.
    pub(super) fn look_for(&mut self, pool: &ConnectionPool, link: &Link) -> Option<impl Future<Output = ()> + use<>> {
        let from = link.remote_addr();
        let given = [Some(link.remote().addr), link.remote().facts.also_at()].into_iter().flatten();
        let is_from = |addr: SocketAddr| (addr.ip().to_canonical(), addr.port()) == (from.ip(), from.port());
        let is_proven = given.into_iter().any(is_from);
        let room = self.looked_for.len() < LOOKED_FOR_MAX;
        let wanted = !is_proven && room && self.looked_for.insert(link.node().clone());
        wanted.then(|| look_for(pool.clone(), link.clone(), self.sender.clone()))
    }

    /// A check has ended, or has a result.
    pub(super) fn note(&mut self, (node, addr): Report) {
        if let Some(addr) = addr {
            if self.not_reached.insert(node.clone(), addr) != Some(addr) {
                tracing::warn!(%node, %addr, "a member does not answer at its advertised address");
            }
        } else {
            self.looked_for.remove(&node);
            self.not_reached.remove(&node);
        }
    }

    /// A member reports whether it reaches this node. Invalid reports are ignored.
    pub(super) fn note_report(&mut self, from: &NodeId, body: &[u8]) {
        let Some((reached, addr)) = body.split_first() else { return };
        let Some(addr) = std::str::from_utf8(addr).ok().and_then(|addr| addr.parse().ok()) else { return };
        if *reached == 1 {
            self.unreached_by.remove(from);
        } else {
            tracing::warn!(by = %from, %addr, "this node is unreachable at its advertised address");
            self.unreached_by.insert(from.clone(), addr);
        }
    }

    /// The link to a member is gone, and with it the member's way to withdraw its report.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.unreached_by.remove(node);
    }

    pub(super) fn not_reached(&self) -> Vec<(NodeId, SocketAddr)> {
        self.not_reached.iter().map(|(node, addr)| (node.clone(), *addr)).collect()
    }

    pub(super) fn unreached_by(&self) -> Vec<(NodeId, SocketAddr)> {
        self.unreached_by.iter().map(|(node, addr)| (node.clone(), *addr)).collect()
    }

    /// Checks, if it is time, whether this machine still has the node's addresses.
    pub(super) fn look_at_own(&mut self, now: Instant, has: impl Fn(IpAddr) -> bool) {
        self.own.look(now, has);
    }

    /// An address of this node that this machine no longer has.
    pub(super) fn own_gone(&self) -> Option<IpAddr> {
        self.own.gone
    }
}

async fn look_for(pool: ConnectionPool, link: Link, news: mpsc::Sender<Report>) {
    let (node, addr) = (link.node().clone(), link.remote().addr);
    let mut was_reported = false;
    loop {
        let places = [Some(addr), link.remote().facts.also_at()].into_iter().flatten();
        let found = join_all(places.map(|addr| pool.who_is_at(addr, TIMEOUT))).await;
        let reached = found.into_iter().flatten().any(|hello| hello.node == node);
        if reached == was_reported {
            // A member that is gone does not need this.
            let _ = link.request(KIND, &report(reached, addr), FRAME_LEN_MAX, TIMEOUT).await;
            was_reported = true;
        }
        // If the loop is gone, no one needs the result.
        if reached || news.send((node.clone(), Some(addr))).await.is_err() {
            break;
        }
        tokio::select! {
            biased;
            _ended = link.closed() => break,
            () = tokio::time::sleep(AGAIN) => {}
        }
    }
    let _ = news.send((node, None)).await;
}

fn report(is_reached: bool, addr: SocketAddr) -> Vec<u8> {
    [&[u8::from(is_reached)], addr.to_string().as_bytes()].concat()
}

/// The addresses that others use for this node, as far as they belong to this machine: one behind NAT does not.
#[derive(Debug, Default)]
struct OwnAddresses {
    /// One address of each group is needed.
    watched: Vec<Vec<IpAddr>>,
    looked: Option<Instant>,
    /// The address that is missing, and since when.
    missing: Option<(IpAddr, Instant)>,
    gone: Option<IpAddr>,
}

impl OwnAddresses {
    fn look(&mut self, now: Instant, has: impl Fn(IpAddr) -> bool) {
        if self.looked.is_some_and(|at| now.since(at) < OWN_EVERY) {
            return;
        }
        if self.looked.replace(now).is_none() {
            self.watched.iter_mut().for_each(|any_of| any_of.retain(|ip| !ip.is_unspecified() && has(*ip)));
        }
        let missing = self.watched.iter().find(|any_of| !any_of.is_empty() && !any_of.iter().any(|ip| has(*ip)));
        self.missing =
            missing.and_then(|any_of| any_of.first()).map(|ip| (*ip, self.missing.map_or(now, |(_, since)| since)));
        self.gone = self.missing.filter(|(_, since)| now.since(*since) >= GONE_AFTER).map(|(ip, _)| ip);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_is_missing_for_a_moment_is_not_gone() {
        let at = |s| Instant::after_origin(Duration::from_secs(s));
        let [here, translated, any] = ["10.0.0.5", "192.0.2.1", "0.0.0.0"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let watched = vec![vec![here], vec![translated], vec![any]];
        let mut own = OwnAddresses { watched, ..OwnAddresses::default() };
        let mut gone = Vec::new();
        for s in 0..60 {
            // Away for 7 s, as during the renewal of a lease, and then for good.
            let is_away = (10..17).contains(&s) || s >= 30;
            own.look(at(s), |ip| ip == here && !is_away);
            gone.extend(own.gone.map(|ip| (ip, s)));
        }
        assert_eq!(gone.first(), Some(&(here, 40)));
        own.look(at(60), |ip| ip == here);
        assert_eq!(own.gone, None, "it is back");
    }

    #[test]
    fn one_address_of_two_is_enough() {
        let at = |s| Instant::after_origin(Duration::from_secs(s));
        let [old, new] = ["10.0.0.5", "2001:db8::5"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let mut own = OwnAddresses { watched: vec![vec![old, new]], ..OwnAddresses::default() };
        own.look(at(0), |_| true);
        (1..60).for_each(|s| own.look(at(s), |ip| ip == new));
        assert_eq!(own.gone, None);
        (60..90).for_each(|s| own.look(at(s), |_| false));
        assert_eq!(own.gone, Some(old));
    }

    #[test]
    fn a_report_has_the_bytes_of_0_9_0() {
        let addr = "10.0.0.9:7000".parse().unwrap();
        assert_eq!(KIND, 64);
        assert_eq!(report(false, addr), b"\x0010.0.0.9:7000");
        assert_eq!(report(true, addr), b"\x0110.0.0.9:7000");
    }

    #[test]
    fn a_report_is_withdrawn_by_another_one_or_with_its_link() {
        let (mut reach, b) = (Reach::new(Vec::new()), "b".parse::<NodeId>().unwrap());
        reach.note_report(&b, b"\x0010.0.0.9:7000");
        assert_eq!(reach.unreached_by(), [(b.clone(), "10.0.0.9:7000".parse().unwrap())]);
        for nonsense in [&b""[..], b"\x00", b"\x01the moon", b"\x01\xff"] {
            reach.note_report(&b, nonsense);
            assert_eq!(reach.unreached_by().len(), 1);
        }
        reach.note_report(&b, b"\x0110.0.0.9:7000");
        assert!(reach.unreached_by().is_empty());
        reach.note_report(&b, b"\x0010.0.0.9:7000");
        reach.forget(&b);
        assert!(reach.unreached_by().is_empty());
    }
}
