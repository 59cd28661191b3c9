//! Member keys for clients that are not members. A node sends what a watch of its own reports; the client trusts it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use cluster_gossip::internal::MemberKeysInternals;
use cluster_gossip::internal::keys::{Cursor, Edit, KeyTable};
use cluster_gossip::member_keys::{KEY_LEN_MAX, KeyChange, MemberKeys};
use cluster_pool::internal::ClientInternals;
use cluster_pool::peer::StreamOptions;
use cluster_pool::{
    Channel, ConnectionManager, Context, HandlerError, Headers, ItemReceiver, ItemSender, StreamingCall,
};
use cluster_types::{Life, NodeId};
use serde::{Deserialize, Serialize};

use super::watch::{KeyEvent, KeyWatch};
use super::{KeyEntry, entries};

/// The header of an observer's call that asks for keys instead of members. Its value is the prefix.
pub(crate) const PREFIX_HEADER: &str = "keys-prefix";

/// The edits in one item: 32 of the longest are half of what an item may have.
const EDITS_MAX: usize = 32;

/// The time between two attempts to reach a node.
const AGAIN: Duration = Duration::from_secs(1);

/// How many departed members' versions are remembered.
const DEPARTED_MAX: usize = 4_096;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// It shares the channel of membership's observers, because every other channel is the application's.
pub(crate) struct ObserveKeys;

impl StreamingCall for ObserveKeys {
    const CHANNEL: Channel = Channel(u16::MAX - 1);
    type Request = ();
    type Reply = Update;
}

/// What an observer is told. New variants go at the end.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Update {
    /// Edits that take effect with the next `Version`.
    Edits(Vec<(String, Option<Bytes>)>),
    Version(NodeId, Life, u64),
    Departed(NodeId, Life),
    CaughtUp,
}

/// Serves one observer, until it or the node goes.
pub(crate) async fn send_changes(
    context: &Context,
    mut watch: KeyWatch,
    mut updates: ItemSender<Update>,
) -> Result<(), HandlerError> {
    // An isolated node would take all keys away. The observer keeps them, and tries another node.
    while !watch.is_out_of_touch() {
        let event = tokio::select! {
            biased;
            // The observer switches to another node.
            () = context.winding_down() => None,
            event = watch.next() => event,
        };
        let last = match event {
            None => break,
            Some(_) if watch.is_out_of_touch() => break,
            Some(KeyEvent::CaughtUp) => Update::CaughtUp,
            Some(KeyEvent::Changed(KeyChange { node, life, departed: true, .. })) => Update::Departed(node, life),
            Some(KeyEvent::Changed(KeyChange { node, life, version, set, removed, .. })) => {
                let set = set.into_iter().map(|(key, value)| (key, Some(value)));
                let edits = Vec::from_iter(set.chain(removed.into_iter().map(|key| (key, None))));
                for some in edits.chunks(EDITS_MAX) {
                    updates.send(&Update::Edits(some.to_vec())).await?;
                }
                Update::Version(node, life, version)
            }
        };
        updates.send(&last).await?;
    }
    Ok(())
}

/// Follows the members' keys under a prefix without being a member, with a client's certificate.
///
/// When its node ends or is isolated, it continues with another one and reports the differences. If that node has an earlier version
/// of a member's keys, the observer keeps the later one.
///
/// It trusts the node that it reads from, and checks no signatures. After it has switched nodes, it reports a member's
/// keys as gone if they have not arrived at the new node yet. If that matters, read the keys on a member.
///
/// ```no_run
/// use cluster_manager::keys::KeyObserver;
/// use cluster_manager::pool::{ConnectionConfig, ConnectionManager};
/// use cluster_manager::Credentials;
///
/// # async fn example(credentials: Credentials) -> Result<(), Box<dyn std::error::Error>> {
/// let hosts = ConnectionManager::start(&credentials, ConnectionConfig::new(["db.internal:7000"])).await?;
/// let mut observer = KeyObserver::new(hosts, "service/web/");
/// loop {
///     observer.next().await;
///     println!("{} backends", observer.entries().len());
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing happens unless it is read"]
pub struct KeyObserver {
    connections: ConnectionManager,
    prefix: String,
    heard: Option<ItemReceiver<Update>>,
    mirror: Mirror,
    cursor: Cursor,
    has_reported_caught_up: bool,
}

impl KeyObserver {
    /// Observes through the nodes that `connections` leads to.
    pub fn new(connections: ConnectionManager, prefix: &str) -> Self {
        // No key begins with a prefix that is too long, nor with its first 257 characters, which fit into a header.
        let prefix: String = prefix.chars().take(KEY_LEN_MAX + 1).collect();
        let (mirror, cursor) = (Mirror::default(), Cursor::new(&prefix));
        Self { connections, prefix, heard: None, mirror, cursor, has_reported_caught_up: false }
    }

    /// The next event, as from a [`KeyWatch`]. Waits for as long as no node that has keys can be reached; the keys stay
    /// as they were meanwhile.
    ///
    /// # Cancel safety
    /// Safe: no change is lost.
    pub async fn next(&mut self) -> KeyEvent {
        loop {
            self.cursor.look(&self.mirror.shown);
            if let Some(change) = self.cursor.poll_change() {
                return KeyEvent::Changed(change);
            }
            if self.mirror.has_caught_up && !std::mem::replace(&mut self.has_reported_caught_up, true) {
                return KeyEvent::CaughtUp;
            }
            self.hear().await;
        }
    }

    /// The keys that have arrived so far: by member, then by key.
    #[must_use]
    pub fn entries(&self) -> Vec<KeyEntry> {
        self.mirror.shown.iter().flat_map(|(node, keys)| entries(node, keys, "")).collect()
    }

    async fn hear(&mut self) {
        let Some(heard) = &mut self.heard else { return self.connect().await };
        match heard.next().await {
            Ok(Some(update)) => {
                let is_catching_up = matches!(update, Update::CaughtUp);
                self.mirror.take(update);
                // The node reports nothing for a version that leaves the prefix as it was. Ask again for all of it.
                if is_catching_up && self.mirror.is_ahead() {
                    self.heard = None;
                    tokio::time::sleep(AGAIN).await;
                }
            }
            ended => {
                tracing::debug!(?ended, "the observed node stopped, or its link closed");
                self.heard = None;
                if !self.mirror.is_told {
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }

    async fn connect(&mut self) {
        let called = async {
            let mut headers = Headers::new();
            headers.insert(PREFIX_HEADER, &self.prefix).map_err(|e| e.to_string())?;
            let connection = self.connections.get_connection_to_observe(&[]).await.map_err(|e| e.to_string())?;
            let options = StreamOptions::new(CONNECT_TIMEOUT).with_headers(headers);
            connection.open_call::<ObserveKeys>(None, options).await.map_err(|e| e.to_string())
        };
        match called.await {
            Ok((asked, heard)) => {
                asked.finish();
                self.heard = Some(heard);
                self.mirror.begin_anew();
            }
            Err(error) => {
                tracing::debug!(%error, "no node can be observed; retrying");
                tokio::time::sleep(AGAIN).await;
            }
        }
    }
}

/// What the nodes have reported, one after the other.
#[derive(Debug, Default)]
struct Mirror {
    shown: KeyTable,
    /// As the present node has them. Its edits apply to these.
    reported: BTreeMap<NodeId, MemberKeys>,
    /// The latest version that was shown of each member, also of one that has departed since.
    floors: BTreeMap<NodeId, (Life, u64)>,
    edits: Vec<Edit>,
    /// Whether the present node has said anything.
    is_told: bool,
    has_caught_up: bool,
}

impl Mirror {
    fn begin_anew(&mut self) {
        (self.reported, self.edits, self.is_told) = (BTreeMap::new(), Vec::new(), false);
    }

    /// Whether it shows a later version than the present node has.
    fn is_ahead(&self) -> bool {
        self.reported.iter().any(|(node, keys)| self.floors.get(node) > Some(&(keys.life(), keys.version())))
    }

    fn raise_floor(&mut self, node: &NodeId, floor: (Life, u64)) {
        if self.floors.len() > self.reported.len() + DEPARTED_MAX {
            self.floors.retain(|node, _| self.shown.get(node.as_str()).is_some());
        }
        self.floors.insert(node.clone(), floor);
    }

    fn take(&mut self, update: Update) {
        self.is_told = true;
        match update {
            Update::Edits(edits) => self.edits.extend(edits.into_iter().map(|(key, value)| (key.into(), value))),
            Update::Version(node, life, version) => {
                let before = self.reported.remove(&node).filter(|keys| keys.life() == life && keys.version() < version);
                let keys = before.unwrap_or_else(|| MemberKeys::new(life)).edited(version, &self.edits);
                self.edits.clear();
                let (floor, is_shown) = (self.floors.get(&node), self.shown.get(node.as_str()).is_some());
                if floor < Some(&(life, version)) || (floor == Some(&(life, version)) && !is_shown) {
                    self.shown.put(&node, Some(keys.clone()));
                    self.raise_floor(&node, (life, version));
                }
                self.reported.insert(node, keys);
            }
            Update::Departed(node, life) => {
                self.reported.remove(&node);
                if self.shown.get(node.as_str()).is_some_and(|shown| shown.life() == life) {
                    self.shown.put(&node, None);
                }
            }
            Update::CaughtUp => {
                let is_reported = |node, life| self.reported.get(node).is_some_and(|keys| keys.life() == life);
                let gone = self.shown.iter().filter(|(node, keys)| !is_reported(*node, keys.life()));
                let gone: BTreeSet<NodeId> = gone.map(|(node, _)| node.clone()).collect();
                gone.iter().for_each(|node| self.shown.put(node, None));
                self.has_caught_up = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_call_has_the_bytes_of_0_9_0() {
        assert_eq!(
            (ObserveKeys::name(), ObserveKeys::CHANNEL, PREFIX_HEADER),
            ("ObserveKeys", Channel(65_534), "keys-prefix")
        );
        let node: NodeId = "a".parse().unwrap();
        let recorded: [(Update, &[u8]); 4] = [
            (
                Update::Edits(vec![("k".into(), Some("v".into())), ("l".into(), None)]),
                b"\x00\x02\x01k\x01\x01v\x01l\x00",
            ),
            (Update::Version(node.clone(), Life::from_raw(7), 300), b"\x01\x01a\x07\xac\x02"),
            (Update::Departed(node, Life::from_raw(7)), b"\x02\x01a\x07"),
            (Update::CaughtUp, b"\x03"),
        ];
        for (update, bytes) in recorded {
            assert_eq!(postcard::to_vec(&update).unwrap(), bytes);
            assert_eq!(postcard::from_bytes::<Update>(bytes).unwrap(), update);
        }
    }

    fn tell(mirror: &mut Mirror, node: &str, version: u64, edits: &[(&str, Option<&'static str>)]) {
        mirror.take(Update::Edits(edits.iter().map(|(key, value)| ((*key).into(), value.map(Bytes::from))).collect()));
        mirror.take(Update::Version(node.parse().unwrap(), Life::from_raw(1), version));
    }

    fn shown(mirror: &Mirror) -> Vec<String> {
        let all = mirror.shown.iter().flat_map(|(node, keys)| entries(node, keys, ""));
        all.map(|entry| format!("{} {}={}", entry.node, entry.key, entry.value.escape_ascii())).collect()
    }

    #[test]
    fn a_node_that_lags_takes_nothing_back() {
        let mut mirror = Mirror::default();
        tell(&mut mirror, "a", 5, &[("x", Some("5")), ("y", Some("5"))]);
        tell(&mut mirror, "b", 1, &[("x", Some("1"))]);
        mirror.begin_anew();
        tell(&mut mirror, "a", 3, &[("x", Some("3")), ("z", Some("3"))]);
        mirror.take(Update::CaughtUp);
        assert_eq!(shown(&mirror), ["a x=5", "a y=5"], "b has gone meanwhile");
        mirror.take(Update::Edits(vec![("z".into(), None)]));
        assert_eq!(shown(&mirror), ["a x=5", "a y=5"], "half a change");
        tell(&mut mirror, "a", 6, &[("x", Some("6"))]);
        assert_eq!(shown(&mirror), ["a x=6"]);
    }

    #[test]
    fn a_member_that_returns_does_not_return_with_older_keys() {
        let mut mirror = Mirror::default();
        tell(&mut mirror, "a", 5, &[("x", Some("5"))]);
        mirror.take(Update::Departed("a".parse().unwrap(), Life::from_raw(1)));
        mirror.begin_anew();
        tell(&mut mirror, "a", 3, &[("x", Some("3"))]);
        assert!(shown(&mirror).is_empty() && mirror.is_ahead());
        tell(&mut mirror, "a", 5, &[("x", Some("5"))]);
        assert!(shown(&mirror) == ["a x=5"] && !mirror.is_ahead());
    }
}
