//! Limits the inbound handshakes in flight: so many in all, and half of them from one address.
//!
//! A first packet costs its sender nothing, and its source address can be forged. While many handshakes are in flight,
//! a new peer must therefore prove its address (QUIC's Retry, RFC 9000, 8.1.2), which takes no state here. This is not
//! always required, because it costs a round trip.
//!
//! For each new connection, the accept loop asks [`HandshakeLimits::is_busy`] whether to demand that proof, and then
//! calls [`HandshakeLimits::enter`]. The handshake's task awaits [`HandshakeGuard::wait_to_begin`], and holds the guard
//! until it ends. *Pacing* spreads a burst of handshakes, whose cryptography would otherwise delay membership's probes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::sync::Semaphore;

/// With this many handshakes in flight, an address must be proven.
const UNPROVEN_MAX: usize = 32;

/// If pacing is on and more handshakes than this are in flight, they begin one at a time.
const UNPACED_MAX: usize = 8;

/// A peer that has waited this long would give up before its handshake ends: by default, a dial may take five seconds
/// in all. The caller refuses such a connection.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct HandshakeLimits {
    /// Set by `ConnectionPool::pace_handshakes`, which a node calls when it starts its pool.
    is_paced: AtomicBool,
    /// Lets paced handshakes begin one at a time.
    beginning: Semaphore,
    /// `PoolConfig::handshakes_max`.
    max: usize,
    /// Handshakes in flight by address. Locked only to count.
    in_flight: Mutex<BTreeMap<IpAddr, usize>>,
}

/// A handshake in flight, until this is dropped.
#[derive(Debug)]
pub(crate) struct HandshakeGuard {
    handshake_limits: Arc<HandshakeLimits>,
    from: IpAddr,
}

impl HandshakeLimits {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            is_paced: AtomicBool::new(false),
            beginning: Semaphore::new(1),
            max,
            in_flight: Mutex::default(),
        })
    }

    /// Switches pacing on for good. It is off by default, because on an application's busy runtime, letting all other
    /// tasks run between two handshakes would take too long.
    pub(crate) fn pace(&self) {
        self.is_paced.store(true, Ordering::Relaxed);
    }

    /// Whether so many handshakes are in flight that the next peer must prove its address.
    pub(crate) fn is_busy(&self) -> bool {
        self.in_flight.lock().values().sum::<usize>() >= UNPROVEN_MAX.min(self.max)
    }

    /// Admits one more handshake; `None` at the limit. It counts as in flight from now on, even while it waits to
    /// begin.
    pub(crate) fn enter(self: &Arc<Self>, from: IpAddr) -> Option<HandshakeGuard> {
        let mut in_flight = self.in_flight.lock();
        let here = in_flight.get(&from).copied().unwrap_or(0);
        if here >= self.max.div_ceil(2) || in_flight.values().sum::<usize>() >= self.max {
            return None;
        }
        in_flight.insert(from, here + 1);
        Some(HandshakeGuard { handshake_limits: Arc::clone(self), from })
    }
}

impl HandshakeGuard {
    /// Waits until this handshake may begin; `false` if that takes too long. All other tasks run between two beginnings.
    /// Otherwise probes would wait behind hundreds of handshakes, and these would all end together, too late.
    pub(crate) async fn wait_to_begin(&self) -> bool {
        let limits = &self.handshake_limits;
        if !limits.is_paced.load(Ordering::Relaxed) || limits.in_flight.lock().values().sum::<usize>() <= UNPACED_MAX {
            return true;
        }
        let permit = tokio::time::timeout(WAIT_MAX, limits.beginning.acquire()).await;
        // The permit is held across this yield, which is what lets all other tasks run before the next handshake
        // begins.
        tokio::task::yield_now().await;
        permit.is_ok()
    }
}

impl Drop for HandshakeGuard {
    fn drop(&mut self) {
        let mut in_flight = self.handshake_limits.in_flight.lock();
        if let Some(here) = in_flight.get_mut(&self.from) {
            *here -= 1;
            if *here == 0 {
                in_flight.remove(&self.from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each handshake takes 100 ms of the runtime's time.
    #[tokio::test(start_paused = true)]
    async fn many_handshakes_begin_one_at_a_time_until_their_peers_would_give_up() {
        let limits = HandshakeLimits::new(256);
        limits.pace();
        let mut waiting = tokio::task::JoinSet::new();
        for guard in (0..100).filter_map(|last| limits.enter([10, 0, 0, last].into())) {
            waiting.spawn(async move { (guard.wait_to_begin().await, guard) });
        }
        let mut begun = Vec::new();
        while !waiting.is_empty() {
            tokio::time::advance(Duration::from_millis(100)).await;
            let before = begun.len();
            begun.extend(std::iter::from_fn(|| waiting.try_join_next()).flatten().filter(|(begins, _)| *begins));
            assert!(begun.len() - before <= 2, "other tasks run in between");
        }
        assert!((20..40).contains(&begun.len()), "about 30 fit into 3 s, not {}", begun.len());
    }

    #[test]
    fn one_address_has_half_of_the_places_and_proofs_are_asked_for_from_the_thirty_third_on() {
        let handshake_limits = HandshakeLimits::new(100);
        let [one, other, third] = [1, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut inside: Vec<HandshakeGuard> = Vec::new();
        for _ in 0..32 {
            assert!(!handshake_limits.is_busy());
            inside.extend(handshake_limits.enter(one));
        }
        assert!(handshake_limits.is_busy());
        inside.extend((0..100).filter_map(|_| handshake_limits.enter(one)));
        assert_eq!(inside.len(), 50);
        inside.extend((0..100).filter_map(|_| handshake_limits.enter(other)));
        assert!(inside.len() == 100 && handshake_limits.enter(third).is_none());
        inside.truncate(31);
        assert!(!handshake_limits.is_busy() && handshake_limits.enter(third).is_some());
        drop(inside);
        assert!(handshake_limits.in_flight.lock().is_empty());
        assert!(HandshakeLimits::new(1).enter(one).is_some(), "with one place there is one for everybody");
    }
}
