//! Member keys: each member writes its own, and every member reads all of them from a local copy.

mod observer;
mod shared;
mod space;
mod task;
mod watch;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_gossip::member_keys::{KeyBatch, KeyError, MemberKeys};
use cluster_pool::pool::InboundRequest;
use cluster_types::{Life, NodeId};

pub use observer::KeyObserver;
pub(crate) use observer::{ObserveKeys, PREFIX_HEADER, send_changes};
pub(crate) use shared::KeyContext;
pub use shared::KeyStatus;
use shared::Shared;
pub use space::ANNOUNCEMENTS;
pub(crate) use space::KeySpace;
pub use watch::{KeyEvent, KeyWatch};

/// How long a change is given to reach the members that do not confirm it: enough to get round a broken path.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(1);

/// What health and the log say while a watch cannot catch up.
pub(crate) const KEYS_AWAITED: &str = "a watch of member keys cannot catch up while this node is out of touch with its \
     cluster: restore the network, remove the members that will not return with `cluster forget`, or set `[membership] go_on_alone`";

/// The keys of all members, and the way to write this node's own. Cheap to clone; it does not keep the node alive.
///
/// A member's keys last as long as its process takes part: they go when it fails, leaves or restarts. Readers see each
/// batch whole or not at all, and never an earlier version after a later one. They may skip versions.
///
/// Every node holds the keys of all members, in more memory than the limits count. So keep large data elsewhere.
///
/// Give all nodes the same limits, and watch the metric `cluster_keys_lacking` on each. A node forwards only the keys
/// that it has room for. Among more than 11 nodes, a node misses the keys for which all its neighbours lack room, and
/// its own health does not say so.
///
/// A shutdown gives the last change one second to spread, and a node that joins later never sees it. Put a final state
/// that must not be lost into your database.
///
/// An application that blocks its runtime delays the sending, forwarding and expiry of keys. Use `spawn_blocking`.
///
/// ```
/// use cluster_manager::keys::{KeyBatch, KeyChange, KeyEntry, KeyWatch};
/// use cluster_manager::{Cluster, KeyError, KeyEvent, Keys};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Cluster::local_authority("demo")?;
/// let a = Cluster::local("a", &authority).start().await?;
/// let keys: Keys = a.keys();
/// keys.set("shard/7", "primary")?;
/// keys.set_for("load", "0.4", Duration::from_secs(10))?;
/// keys.apply(KeyBatch::new().remove("shard/7").set("shard/8", "primary"))?;
/// assert_eq!(keys.set("", "nothing"), Err(KeyError::EmptyKey));
///
/// let b = Cluster::local("b", &authority).start().await?;
/// b.join([a.local_addr()]).await?;
/// let mut watch: KeyWatch = b.keys().watch("shard/");
/// while let Some(event) = watch.next().await {
///     if let KeyEvent::Changed(KeyChange { node, set, .. }) = event
///         && set.iter().any(|(key, _)| key == "shard/8")
///     {
///         assert_eq!(&node, a.node());
///         break;
///     }
/// }
/// assert_eq!(b.keys().get("a", "shard/8").expect("it has arrived"), "primary");
/// let shards: Vec<KeyEntry> = b.keys().scan("shard/");
/// assert_eq!(shards.len(), 1);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[doc(alias = "node state")]
pub struct Keys(Arc<Shared>);

/// One key of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyEntry {
    /// The member that wrote it.
    pub node: NodeId,
    /// The life of that member which wrote it.
    pub life: Life,
    /// The key.
    pub key: String,
    /// Its value.
    pub value: Bytes,
}

impl KeyEntry {
    /// An entry, for a mock to return.
    pub fn new(node: NodeId, life: Life, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        Self { node, life, key: key.into(), value: value.into() }
    }
}

impl Keys {
    pub(crate) fn new(context: KeyContext) -> Self {
        Self(Arc::new(Shared::new(context)))
    }

    /// Sets one of this node's keys. It can be read here at once, and spreads in the background.
    ///
    /// # Errors
    /// A limit would be exceeded, or the node has stopped.
    pub fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<(), KeyError> {
        self.apply(KeyBatch::new().set(key, value))
    }

    /// Sets a key, and removes it after `ttl` unless it is set again. This node's clock alone decides. Setting the same
    /// value again renews the time and sends nothing.
    ///
    /// # Errors
    /// As for [`set`](Self::set).
    pub fn set_for(&self, key: &str, value: impl AsRef<[u8]>, ttl: Duration) -> Result<(), KeyError> {
        self.apply(KeyBatch::new().set_for(key, value, ttl))
    }

    /// Removes one of this node's keys, if it is there.
    pub fn remove(&self, key: &str) {
        // It can only fail if the node has stopped, and then the key is gone too.
        let _ = self.apply(KeyBatch::new().remove(key));
    }

    /// Makes several changes, which every reader sees together.
    ///
    /// # Errors
    /// As for [`set`](Self::set). None of the changes is made then.
    pub fn apply(&self, batch: KeyBatch) -> Result<(), KeyError> {
        self.0.write(|writer, now| writer.apply(now, batch))?;
        task::wake(&self.0);
        Ok(())
    }

    /// The value of a member's key, as far as it has arrived here. To read several keys of one version, use
    /// [`of`](Self::of).
    #[must_use]
    pub fn get(&self, node: impl AsRef<str>, key: &str) -> Option<Bytes> {
        self.of(node)?.get(key).cloned()
    }

    /// All keys of a member at their present version; `None` if it never set one, or none has arrived.
    ///
    /// ```
    /// use cluster_manager::keys::MemberKeys;
    /// use cluster_manager::Keys;
    ///
    /// fn is_primary_of_all_its_shards(keys: &Keys, node: &str) -> bool {
    ///     keys.of(node).is_some_and(|keys: MemberKeys| keys.scan("shard/").all(|(_, role)| role == "primary"))
    /// }
    /// ```
    #[must_use]
    pub fn of(&self, node: impl AsRef<str>) -> Option<MemberKeys> {
        let node = node.as_ref();
        self.0.state.lock().table.get(node).cloned()
    }

    /// The keys of all members, this node included, that begin with `prefix`: by member, then by key. After a
    /// start, those of others may be missing until a [watch](Self::watch) has caught up.
    #[must_use]
    pub fn scan(&self, prefix: &str) -> Vec<KeyEntry> {
        let members = Vec::from_iter(self.0.state.lock().table.iter().map(|(node, keys)| (node.clone(), keys.clone())));
        members.iter().flat_map(|(node, keys)| entries(node, keys, prefix)).collect()
    }

    /// Follows the keys of all members that begin with `prefix`: first those that are there, then
    /// [`CaughtUp`](KeyEvent::CaughtUp), then every change.
    ///
    /// The watch reports the values that a member has set just before its shutdown, and then the member's departure. So
    /// does `cluster kv watch`, but `cluster watch` may skip these values.
    ///
    /// # When a member fails and returns
    /// If you keep a copy of a failed member's keys, replace that copy with [`of`](Self::of) when the member returns.
    /// The watch does not report the keys that the member has removed meanwhile.
    ///
    /// # When this node is cut off
    /// A node that is cut off loses the others' keys when it declares those members failed. To go on using the keys
    /// that you last saw, drop the watch once [`contact_epoch`](crate::membership::Membership::contact_epoch) differs from when it
    /// began. Begin a new one when that returns `Some` again. A `KeyObserver` keeps the last keys without this step.
    ///
    /// If one machine of a two-node cluster vanishes, the surviving node assumes that it is cut off. A new watch there
    /// does not report `CaughtUp`, and health shows `keys_awaited`. To end the wait, remove the lost member with
    /// [`forget`](crate::membership::Membership::forget). To prevent the wait, enable the setting `go_on_alone`.
    pub fn watch(&self, prefix: &str) -> KeyWatch {
        let watch = KeyWatch::new(Arc::clone(&self.0), prefix);
        task::wake(&self.0);
        watch
    }

    /// As [`watch`](Self::watch), but it starts no task in a cluster without keys, and may never catch up.
    pub(crate) fn watch_passively(&self, prefix: &str) -> KeyWatch {
        KeyWatch::new(Arc::clone(&self.0), prefix)
    }

    /// Limits the size of the other members' keys that this node holds; [`TOTAL_SIZE_MAX`](cluster_gossip::member_keys::TOTAL_SIZE_MAX) at first. The keys of a
    /// member that do not fit are left out as a whole, and [`health`](crate::Cluster::health) names it. Keys that are
    /// held stay until they grow.
    pub fn set_total_size_max(&self, bytes: usize) {
        self.0.state.lock().size_max = bytes;
        self.0.wake.notify_one();
    }

    /// Makes the task take a turn, if it runs.
    pub(crate) fn wake(&self) {
        self.0.wake.notify_one();
    }

    pub(crate) fn status(&self) -> KeyStatus {
        self.0.state.lock().status.clone()
    }

    /// Whether a watch waits for this node to be in touch again.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.state.lock().waiting > 0 && self.0.context.first_join.contact_epoch().is_none()
    }

    /// Passes on a neighbour's message, so that the membership loop spends no time on it.
    pub(crate) fn handle_request(&self, request: InboundRequest) {
        self.0.queue(request);
        task::wake(&self.0);
    }

    /// Signs the own keys with the credentials that are now in use.
    pub(crate) fn sign_again(&self) {
        let renewed = self.0.write(|writer, _| {
            writer.renew();
            Ok(())
        });
        renewed.into_iter().for_each(|()| self.0.wake.notify_one());
    }

    /// Waits until the members have what was written so far, or it has had the time to reach them.
    pub(crate) async fn flush(&self) {
        let (version, written_at) = {
            let state = self.0.state.lock();
            (state.writer.keys().version(), state.written_at)
        };
        let confirmed = async {
            while self.0.state.lock().confirmed < version {
                self.0.confirmation.notified().await;
            }
        };
        let _in_time = tokio::time::timeout_at(self.0.context.clock.at(written_at + SPREAD_TIMEOUT), confirmed).await;
    }

    /// Drops all keys, and ends the task and the watches.
    pub(crate) fn stop(&self) {
        self.0.stop();
    }
}

fn entries<'a>(node: &'a NodeId, keys: &'a MemberKeys, prefix: &'a str) -> impl Iterator<Item = KeyEntry> {
    keys.scan(prefix).map(|(key, value)| KeyEntry {
        node: node.clone(),
        life: keys.life(),
        key: key.to_owned(),
        value: value.clone(),
    })
}
