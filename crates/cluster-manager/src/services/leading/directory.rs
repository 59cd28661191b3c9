//! Who votes and who leads, as members announce it. All of it is a hint: only a lease gives a right.

use std::collections::BTreeMap;

use cluster_lease::Part;
use cluster_types::NodeId;

use super::{Leader, Term, VoterNotice};
use crate::services::keys::{KeyEvent, KeyWatch, Keys};

const VOTER: &str = "voter";

/// Followed by the name, a NUL and the token, so that the end of a term cannot withdraw the next one.
const LEADER: &str = "leader/";

/// Enough for the largest roster, its successor and those of another history.
const VOTERS_MAX: usize = 64;

/// The announcements about leases.
#[derive(Debug)]
pub(crate) struct Directory(Keys);

impl Directory {
    pub(super) const fn new(announcements: Keys) -> Self {
        Self(announcements)
    }

    pub(crate) const fn keys(&self) -> &Keys {
        &self.0
    }

    fn announce(&self, key: &str, value: Option<Vec<u8>>) {
        if let Some(value) = value {
            // It fails only once the node has stopped: the most names that a node may lead take half of the room.
            let _ = self.0.set(key, value);
        } else {
            self.0.remove(key);
        }
    }

    pub(crate) fn announce_voter(&self, notice: Option<&VoterNotice>) {
        self.announce(VOTER, notice.map(VoterNotice::encode));
    }

    pub(crate) fn notices(&self) -> BTreeMap<NodeId, VoterNotice> {
        let entries = self.0.scan(VOTER).into_iter().take(VOTERS_MAX);
        entries.filter_map(|entry| Some((entry.node, VoterNotice::decode(&entry.value)?))).collect()
    }

    pub(crate) fn watch_notices(&self) -> KeyWatch {
        self.0.watch_passively(VOTER)
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.0.scan(VOTER).into_iter().map(|entry| entry.node).take(VOTERS_MAX).collect()
    }

    pub(crate) async fn find_voters(&self) -> Vec<NodeId> {
        let mut watch = self.watch_voters();
        while watch.next().await.is_some_and(|event| event != KeyEvent::CaughtUp) {}
        self.voters()
    }

    pub(crate) fn watch_voters(&self) -> KeyWatch {
        self.0.watch(VOTER)
    }

    pub(super) fn announce_term(&self, term: &Term, is_held: bool) {
        if Part::of(term.name()).is_none() {
            self.announce(&term_key(term.name(), term.token()), is_held.then(Vec::new));
        }
    }

    /// The announced leaders of one name or, with `None`, of all.
    pub(super) fn leaders(&self, name: Option<&str>) -> BTreeMap<String, Leader> {
        let terms = self.0.scan(&prefix(name)).into_iter().filter_map(|entry| {
            let (name, token) = entry.key.strip_prefix(LEADER)?.split_once('\0')?;
            Some((name.to_owned(), Leader { node: entry.node, token: token.parse().ok()? }))
        });
        let mut terms = Vec::from_iter(terms);
        // The last of a name stays.
        terms.sort_by_key(|(_, leader)| leader.token);
        let mut leaders = BTreeMap::new();
        leaders.extend(terms);
        leaders
    }

    pub(super) fn watch_leader(&self, name: &str) -> KeyWatch {
        self.0.watch(&prefix(Some(name)))
    }
}

fn term_key(name: &str, token: u64) -> String {
    format!("{LEADER}{name}\0{token}")
}

fn prefix(name: Option<&str>) -> String {
    name.map_or_else(|| LEADER.to_owned(), |name| format!("{LEADER}{name}\0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_are_those_of_0_9_0() {
        assert_eq!(VOTER, "voter");
        assert_eq!(term_key("job", 300), "leader/job\u{0}300");
    }
}
