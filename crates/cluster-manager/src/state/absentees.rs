//! The members in a node's state file that it has not heard of since its start. After a power cut no member knows any
//! other, so they are kept until they are back, or it is clear that the cluster has forgotten them. Until then, the node
//! looks for them at their addresses, and they keep off the features that they lack.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use cluster_types::internal::sync::Mutex;
use cluster_types::{Member, NodeId};
use tokio::sync::Notify;

use super::state_file::Remembered;

#[derive(Debug, Default)]
pub(crate) struct Absentees {
    /// Locked for one read or write.
    all: Mutex<BTreeMap<NodeId, Remembered>>,
    forgotten: Notify,
}

/// When a member's process started, in milliseconds since 1970.
pub(crate) fn boot_ms(member: &Member) -> u64 {
    u64::try_from(member.claim.life.boot().as_millis()).unwrap_or(u64::MAX)
}

impl Absentees {
    pub(crate) fn new(saved: Vec<Remembered>) -> Self {
        let all = saved.into_iter().map(|saved| (saved.node.clone(), saved)).collect();
        Self { all: Mutex::new(all), ..Self::default() }
    }

    pub(crate) fn has(&self, node: &NodeId) -> bool {
        self.all.lock().contains_key(node)
    }

    /// The addresses of those that had not left.
    pub(crate) fn places(&self) -> Vec<SocketAddr> {
        self.all.lock().values().filter(|saved| !saved.left).flat_map(Remembered::places).collect()
    }

    /// A member is forgotten, whether it is one of these or not. Returns it if it is.
    pub(crate) fn forget(&self, node: &NodeId) -> Option<Remembered> {
        let removed = self.all.lock().remove(node);
        self.forgotten.notify_one();
        removed
    }

    /// Waits until a member is forgotten.
    pub(crate) async fn forgotten(&self) {
        self.forgotten.notified().await;
    }

    /// Returns those that are still absent. One that the sorted `members` lack was forgotten if a live process has known
    /// it, or if this node has had company while `is_overdue`.
    pub(crate) fn beside(&self, members: &[Member], own: &NodeId, is_overdue: bool) -> Vec<Remembered> {
        let others = members.iter().filter(|member| member.node() != own && member.state().is_live());
        let oldest = others.map(boot_ms).min();
        let is_forgotten =
            |saved: &Remembered| oldest.is_some_and(|boot| is_overdue || Some(boot) <= saved.known_by_ms);
        let mut all = self.all.lock();
        all.retain(|node, saved| members.binary_search_by_key(&node, Member::node).is_err() && !is_forgotten(saved));
        all.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use cluster_gossip::traits::NodeRegistry;
    use cluster_gossip::{SharedNodeRegistry, Statement};
    use cluster_types::{Claim, Features, Incarnation, Instant, Life};

    use super::*;

    #[test]
    fn an_absentee_is_kept_unless_a_process_that_knew_it_no_longer_does() {
        let (addr, own): (SocketAddr, NodeId) = ("10.0.0.3:7".parse().unwrap(), "a".parse().unwrap());
        let is_kept = |others: &[(&str, u64)], is_overdue| {
            let member = Remembered {
                node: "c".parse().unwrap(),
                addr,
                also_at: None,
                left: false,
                known_by_ms: Some(100),
                features: Features::NONE,
            };
            let registry = SharedNodeRegistry::new(own.clone());
            for (name, boot) in [("a", 1)].iter().chain(others) {
                let claim = Claim::alive(name.parse().unwrap(), Life::new(*boot, 1), Incarnation::from_raw(1), addr);
                registry.apply(Instant::START, Statement::about(claim, Instant::START, None));
            }
            let absentees = Absentees::new(vec![member]);
            !absentees.beside(&registry.list_members(), &own, is_overdue).is_empty()
        };
        assert!(is_kept(&[], true), "alone");
        assert!(is_kept(&[("b", 101)], false), "all have restarted");
        assert!(!is_kept(&[("b", 101)], true), "long ago");
        assert!(!is_kept(&[("b", 101), ("d", 100)], false), "d knew it");
        assert!(!is_kept(&[("c", 101)], false), "it is back");
    }
}
