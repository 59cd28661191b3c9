//! Every link that has not ended: links in slots, private links, links of clients, and replaced links that finish their
//! streams. Revocation and shutdown use it, because they must reach links that no slot has.
//!
//! A link's task enters it, and holds the [`Registration`] until it ends.
//!
//! A link may therefore be listed for a moment after it is dead, and is not listed before its task has first run. That
//! task checks the revocations itself, so such a link does not escape them. The methods return copies, so that callers
//! can close links or wait for them without the lock. The order is that of the ids unless a method says otherwise. It
//! must not vary, so that simulated runs repeat exactly.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_transport::LinkClass;
use cluster_types::internal::sync::Mutex;

use crate::link::{Link, LinkId};

type Links = BTreeMap<LinkId, Link>;

/// Locked for one read or write, never across an await.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registry(Arc<Mutex<Links>>);

/// Removes its link when dropped.
#[derive(Debug)]
pub(crate) struct Registration(Registry, LinkId);

impl Drop for Registration {
    fn drop(&mut self) {
        let gone = self.0.0.lock().remove(&self.1);
        // Dropped after the lock is released: it may be the last handle.
        drop(gone);
    }
}

impl Registry {
    pub(crate) fn enter(&self, link: &Link) -> Registration {
        self.0.lock().insert(link.id(), link.clone());
        Registration(self.clone(), link.id())
    }

    pub(crate) fn count(&self, class: LinkClass) -> usize {
        self.0.lock().values().filter(|link| link.class() == class).count()
    }

    /// The links of a class, sorted by peer.
    pub(crate) fn of_class(&self, class: LinkClass) -> Vec<Link> {
        let mut links: Vec<Link> = self.0.lock().values().filter(|link| link.class() == class).cloned().collect();
        links.sort_by(|a, b| a.remote().node.cmp(&b.remote().node));
        links
    }

    pub(crate) fn all(&self) -> Vec<Link> {
        self.0.lock().values().cloned().collect()
    }

    /// The data links, private and bulk ones included.
    pub(crate) fn of_users(&self) -> Vec<Link> {
        self.0.lock().values().filter(|link| link.class() != LinkClass::Control).cloned().collect()
    }

    /// The links that clients opened.
    pub(crate) fn of_clients(&self) -> Vec<Link> {
        self.0.lock().values().filter(|link| link.remote().client).cloned().collect()
    }
}
