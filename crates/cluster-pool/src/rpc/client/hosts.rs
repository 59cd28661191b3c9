//! A client's hosts: the load and health of each, and the order in which to try them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use cluster_types::{NodeId, Seed};
use tokio::time::Instant as Moment;

use super::config::{AVOID_MAX, Policy};

/// A host with unanswered requests that has sent nothing for this long is ranked after all others until it answers.
/// Otherwise a host that has just died would attract the callers: other hosts answer, if only with an error, and
/// callers move on until they reach the silent one.
const QUIET: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
struct Health {
    node: Option<NodeId>,
    /// Failures since the last success.
    failures: u32,
    /// The host is avoided until then.
    avoided_until: Option<Moment>,
    /// Unanswered requests.
    asked: usize,
    /// When the host last answered, or was sent a request while no other was open.
    heard: Option<Moment>,
}

/// An address where a node may answer.
#[derive(Debug)]
pub(super) struct Host {
    name: String,
    addr: SocketAddr,
    in_use: AtomicUsize,
    /// Locked for a comparison or two.
    health: Mutex<Health>,
}

/// The health of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostHealth {
    /// The host as given in the configuration.
    pub host: String,
    /// Its address.
    pub addr: SocketAddr,
    /// The node that last answered there.
    pub node: Option<NodeId>,
    /// Connections in use.
    pub in_use: usize,
    /// Failures since the last success.
    pub failures: u32,
    /// How much longer it is avoided.
    pub avoided_for: Option<Duration>,
}

impl Host {
    fn new(name: String, addr: SocketAddr) -> Self {
        Self { name, addr, in_use: AtomicUsize::new(0), health: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub(super) fn note_connected(&self, node: &NodeId) {
        self.in_use.fetch_add(1, Ordering::AcqRel);
        self.state().node = Some(node.clone());
    }

    pub(super) fn note_returned(&self) {
        self.in_use.fetch_sub(1, Ordering::AcqRel);
    }

    pub(super) fn note_success(&self) {
        let mut state = self.state();
        state.failures = 0;
        state.avoided_until = None;
    }

    pub(super) fn note_failure(&self, avoid: Duration) {
        let mut state = self.state();
        let factor = 1u32.checked_shl(state.failures).unwrap_or(u32::MAX);
        state.failures = state.failures.saturating_add(1);
        state.avoided_until = Some(Moment::now() + avoid.saturating_mul(factor).min(AVOID_MAX));
    }

    /// Counts a request as in flight until the result is dropped.
    pub(super) fn ask(self: &Arc<Self>) -> Asking {
        let mut state = self.state();
        if state.asked == 0 {
            state.heard = Some(Moment::now());
        }
        state.asked += 1;
        drop(state);
        Asking(Arc::clone(self))
    }

    fn is_quiet(&self) -> bool {
        let state = self.state();
        state.asked > 0 && state.heard.is_some_and(|heard| heard.elapsed() >= QUIET)
    }

    fn is_avoided(&self) -> bool {
        self.state().avoided_until.is_some_and(|until| Moment::now() < until)
    }

    /// The load, multiplied by one more than the number of failures.
    fn load(&self) -> usize {
        let failures = self.state().failures.min(1_000) as usize;
        (self.in_use.load(Ordering::Acquire) + 1) * (failures + 1)
    }

    pub(super) fn health(&self) -> HostHealth {
        let state = self.state();
        HostHealth {
            host: self.name.clone(),
            addr: self.addr,
            node: state.node.clone(),
            in_use: self.in_use.load(Ordering::Acquire),
            failures: state.failures,
            avoided_for: state.avoided_until.map(|until| until - Moment::now()).filter(|left| !left.is_zero()),
        }
    }
}

/// A request in flight to a host.
#[derive(Debug)]
pub(super) struct Asking(Arc<Host>);

impl Asking {
    /// Notes that the host has answered, whatever the answer.
    pub(super) fn note_answer(&self) {
        self.0.state().heard = Some(Moment::now());
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.0.state().asked -= 1;
    }
}

/// All hosts, from the latest name lookup.
#[derive(Debug, Default)]
pub(super) struct Hosts(RwLock<Vec<Arc<Host>>>);

impl Hosts {
    pub(super) fn all(&self) -> Vec<Arc<Host>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Replaces the hosts. State is kept for hosts that stay, and hosts whose names could not be looked up stay too.
    pub(super) fn replace(&self, found: Vec<(String, SocketAddr)>, unknown: &[&str]) {
        let mut hosts = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *hosts);
        for (name, addr) in found {
            if !hosts.iter().any(|host| host.addr == addr) {
                let known = before.iter().find(|host| host.addr == addr).cloned();
                hosts.push(known.unwrap_or_else(|| Arc::new(Host::new(name, addr))));
            }
        }
        for host in before {
            if unknown.contains(&host.name()) && !hosts.iter().any(|other| other.addr == host.addr) {
                hosts.push(host);
            }
        }
    }

    pub(super) fn of_node(&self, node: &NodeId) -> Vec<Arc<Host>> {
        self.all().into_iter().filter(|host| host.state().node.as_ref() == Some(node)).collect()
    }

    /// All hosts in the order in which to try them: the healthy ones by policy, then the silent ones, then the avoided
    /// ones, with the one whose time ends first in front.
    ///
    /// Among the healthy hosts, that of the `preferred` node comes first, then those whose node is not known yet.
    pub(super) fn in_order(&self, policy: Policy, seed: Seed, draw: u64, preferred: Option<&NodeId>) -> Vec<Arc<Host>> {
        let (mut avoided, mut healthy): (Vec<_>, Vec<_>) = self.all().into_iter().partition(|host| host.is_avoided());
        avoided.sort_by_key(|host| host.state().avoided_until);
        let mut quiet: Vec<_> = healthy.extract_if(.., |host| host.is_quiet()).collect();
        if healthy.is_empty() {
            std::mem::swap(&mut healthy, &mut quiet);
        }
        if !healthy.is_empty() {
            let count = healthy.len() as u64;
            match policy {
                Policy::RoundRobin => healthy.rotate_left((draw % count) as usize),
                Policy::PowerOfTwoChoices => {
                    let first = seed.derive("first", draw).below(0, count) as usize;
                    // May draw the same host twice, so that a host with failures gets a turn now and then.
                    let second = seed.derive("second", draw).below(0, count) as usize;
                    let better = if healthy[second].load() < healthy[first].load() { second } else { first };
                    healthy.rotate_left(better);
                }
            }
        }
        if preferred.is_some() {
            healthy.sort_by_cached_key(|host| match &host.state().node {
                node if node.as_ref() == preferred => 0,
                None => 1,
                Some(_other) => 2,
            });
        }
        healthy.append(&mut quiet);
        healthy.append(&mut avoided);
        healthy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(count: u16) -> Hosts {
        let hosts = Hosts::default();
        let found = (1..=count).map(|port| (format!("db-{port}"), SocketAddr::from(([127, 0, 0, 1], port)))).collect();
        hosts.replace(found, &[]);
        hosts
    }

    /// The hosts that this many callers would choose, one after the other.
    fn chosen(hosts: &Hosts, callers: u64) -> Vec<u16> {
        let seed = Seed::new(7);
        let first = |draw| hosts.in_order(Policy::PowerOfTwoChoices, seed, draw, None)[0].addr().port();
        (0..callers).map(first).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_host_is_tried_last_until_it_answers() {
        let hosts = hosts(3);
        assert!(chosen(&hosts, 100).contains(&2));
        let asking = hosts.all()[1].ask();
        tokio::time::advance(QUIET).await;
        assert!(!chosen(&hosts, 100).contains(&2), "it has not answered");
        let order = hosts.in_order(Policy::RoundRobin, Seed::new(7), 1, None);
        assert_eq!(order.last().map(|host| host.addr().port()), Some(2));
        asking.note_answer();
        assert!(chosen(&hosts, 100).contains(&2), "it has");
        tokio::time::advance(QUIET).await;
        drop(asking);
        assert!(chosen(&hosts, 100).contains(&2), "nobody waits for it");
        // If all are slow, none is ranked below the others.
        let _asking: Vec<_> = hosts.all().iter().map(Host::ask).collect();
        tokio::time::advance(QUIET).await;
        assert_eq!((1..=3).filter(|port| chosen(&hosts, 100).contains(port)).count(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_preferred_and_looked_for_where_nobody_has_answered() {
        let (hosts, wanted) = (hosts(4), "wanted".parse().expect("a name"));
        let first = |draw| hosts.in_order(Policy::RoundRobin, Seed::new(7), draw, Some(&wanted))[0].addr().port();
        let firsts = || (0..4).map(first).collect::<std::collections::BTreeSet<_>>();
        hosts.all()[0].note_connected(&"other".parse().expect("a name"));
        assert_eq!(firsts(), [2, 3, 4].into());
        hosts.all()[2].note_connected(&wanted);
        assert_eq!(firsts(), [3].into());
        let _asking = hosts.all()[2].ask();
        tokio::time::advance(QUIET).await;
        assert!(!firsts().contains(&3), "it says nothing");
    }

    #[tokio::test(start_paused = true)]
    async fn each_failure_doubles_the_time_for_which_a_host_is_avoided() {
        let (host, second) = (Arc::clone(&hosts(1).all()[0]), Duration::from_secs(1));
        for expected in [1, 2, 4, 8, 16, 32, 60] {
            host.note_failure(second);
            assert!(host.is_avoided() && host.health().avoided_for == Some(expected * second), "{:?}", host.health());
            tokio::time::advance(expected * second).await;
            assert!(!host.is_avoided());
        }
        (0..3).for_each(|_| host.note_connected(&"a".parse().unwrap()));
        host.note_returned();
        assert_eq!(host.load(), 3 * 8, "two users and the next one, weighted by seven failures and one");
        host.note_success();
        assert_eq!(host.load(), 3);
    }

    #[test]
    fn a_name_that_cannot_be_looked_up_keeps_its_address() {
        let hosts = hosts(3);
        hosts.replace(vec![("db-1".into(), SocketAddr::from(([127, 0, 0, 1], 9)))], &["db-2"]);
        assert_eq!(hosts.all().iter().map(|host| host.addr().port()).collect::<Vec<_>>(), [9, 2]);
        assert!(!hosts.is_empty() && Hosts::default().is_empty());
    }
}
