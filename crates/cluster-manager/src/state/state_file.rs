//! The state file: the addresses of the members, so that a node that restarts finds them without its seeds.
//!
//! It is written next to its place and renamed, so that a crash leaves the old file or the new one. A file that cannot
//! be read, or belongs to another cluster or node, is never overwritten: it is renamed and reported.

mod lease;
#[cfg(test)]
mod released;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cluster_lease::Record;
use cluster_pool::identity::internal::input;
use cluster_sites::planted;
use cluster_types::{ClusterName, Features, NodeId};
use serde::{Deserialize, Serialize};

use crate::machine::storage::{self, Storage, SystemStorage};
use lease::SavedLease;

const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct Contents {
    version: u32,
    cluster: String,
    node: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    addr: Option<SocketAddr>,
    peers: Vec<Peer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease: Option<SavedLease>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Peer {
    node: String,
    addr: SocketAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    also_at: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    left: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    known_by_ms: Option<u64>,
    /// One bit for each feature. Older releases ignore both fields, and drop them when they write the file.
    #[serde(default, skip_serializing_if = "is_zero")]
    fabric_features: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    application_features: u32,
}

fn is_zero(bits: &u32) -> bool {
    *bits == 0
}

/// All that a file says.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// The address that the node advertised.
    pub(crate) addr: Option<SocketAddr>,
    pub(crate) members: Vec<Remembered>,
    /// What this node has promised as a voter.
    pub(crate) lease: Record,
}

/// A member as saved in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remembered {
    /// Its name.
    pub node: NodeId,
    /// Its last address.
    pub addr: SocketAddr,
    /// Its second address, if it had one.
    pub also_at: Option<SocketAddr>,
    /// Whether it had left the cluster: a node that starts does not wait for it.
    pub left: bool,
    /// The members whose processes started no later than this have known it; in milliseconds since 1970. If one of them
    /// no longer does, the cluster has forgotten it.
    pub known_by_ms: Option<u64>,
    /// The features that it is known to support. It keeps all others off until it is heard of or forgotten.
    pub features: Features,
}

impl Remembered {
    /// All its addresses.
    pub(crate) fn places(&self) -> impl Iterator<Item = SocketAddr> {
        [Some(self.addr), self.also_at].into_iter().flatten()
    }
}

/// The state file of one node.
///
/// A node maintains its own state file if it [is told to](crate::ClusterBuilder::state). A tool can read the file while
/// the node is down, or write the first one:
///
/// ```
/// use cluster_manager::internal::state_file::{Loaded, Remembered};
/// use cluster_manager::internal::StateFile;
/// use cluster_manager::types::Features;
///
/// let directory = tempfile::tempdir()?;
/// let file = StateFile::new(directory.path().join("members.json"), "production".parse()?, "db-1".parse()?);
/// assert_eq!(file.load()?, Loaded::Fresh);
///
/// let (node, addr) = ("db-2".parse()?, "10.0.0.2:7946".parse()?);
/// let db_2 = Remembered { node, addr, also_at: None, left: false, known_by_ms: None, features: Features::NONE };
/// file.save([db_2.clone()])?;
/// assert_eq!(file.load()?, Loaded::Peers(vec![db_2]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct StateFile {
    path: PathBuf,
    cluster: ClusterName,
    node: NodeId,
}

/// The result of reading a state file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loaded {
    /// The file does not exist yet.
    Fresh,
    /// The saved members.
    Peers(Vec<Remembered>),
    /// The file could not be used and was renamed.
    SetAside {
        /// Its new path.
        to: PathBuf,
        /// Why it could not be used.
        reason: String,
    },
}

impl StateFile {
    /// The state file of `node` at `path`.
    pub fn new(path: impl Into<PathBuf>, cluster: ClusterName, node: NodeId) -> Self {
        Self { path: path.into(), cluster, node }
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file from the disk of this machine.
    ///
    /// # Errors
    /// The file exists but cannot be read or renamed.
    pub fn load(&self) -> io::Result<Loaded> {
        self.load_from(&SystemStorage)
    }

    /// Reads the file.
    ///
    /// # Errors
    /// As for [`load`](Self::load).
    pub fn load_from(&self, storage: &dyn Storage) -> io::Result<Loaded> {
        match self.read_from(storage)? {
            Ok(None) => Ok(Loaded::Fresh),
            Ok(Some(state)) => Ok(Loaded::Peers(state.members)),
            Err(reason) => storage.set_aside(&self.path).map(|to| Loaded::SetAside { to, reason }),
        }
    }

    /// Reads the file, if there is one, and changes nothing. The inner error says why it cannot be used.
    pub(crate) fn read_from(&self, storage: &dyn Storage) -> io::Result<Result<Option<State>, String>> {
        let read = storage.read(&self.path);
        if read.as_ref().is_ok_and(|bytes| self.belongs_to_database(storage, bytes)) {
            let why =
                "it belongs to a SQLite database, and is left as it is: the state file holds only members and votes";
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
        }
        match read.map(|bytes| self.parse(&bytes)) {
            Ok(Err(_)) if planted!(OverwriteDamaged) => Ok(Ok(None)),
            Ok(parsed) => Ok(parsed.map(Some)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Ok(None)),
            Err(e) => Err(e),
        }
    }

    /// The state file is easily taken for the place of durable state, which must never be set aside.
    fn belongs_to_database(&self, storage: &dyn Storage, bytes: &[u8]) -> bool {
        const HEADER: &[u8] = b"SQLite format 3\0";
        let path = self.path.to_string_lossy();
        let mut databases = ["-wal", "-shm", "-journal"].into_iter().filter_map(|suffix| path.strip_suffix(suffix));
        let is_database = |path| match storage.read(Path::new(path)) {
            Ok(bytes) => bytes.starts_with(HEADER),
            Err(error) => error.kind() == io::ErrorKind::FileTooLarge,
        };
        bytes.starts_with(HEADER) || databases.any(is_database)
    }

    fn parse(&self, bytes: &[u8]) -> Result<State, String> {
        let text = input::text(bytes).map_err(|e| format!("it is not a state file: {e}"))?;
        // serde's own words quote the file, which may be a key.
        let wrong =
            |e: serde_json::Error| format!("it is not a state file: see line {}, column {}", e.line(), e.column());
        let contents: Contents = serde_json::from_str(&text).map_err(wrong)?;
        if contents.version != VERSION {
            return Err(format!("it has version {}, this program writes {VERSION}", contents.version));
        }
        if contents.cluster != self.cluster.as_str() || contents.node != self.node.as_str() {
            let (cluster, node) = (contents.cluster, contents.node);
            return Err(format!(
                "it belongs to {node} of cluster {cluster}, this is {} of {}",
                self.node, self.cluster
            ));
        }
        let named = |Peer { node, addr, also_at, left, known_by_ms, fabric_features, application_features }| {
            let node = NodeId::new(&node).map_err(|e| e.to_string())?;
            let features = Features::from_bits(fabric_features, application_features);
            Ok(Remembered { node, addr, also_at, left, known_by_ms, features })
        };
        Ok(State {
            addr: contents.addr,
            lease: contents.lease.map(SavedLease::into_record).transpose()?.unwrap_or_default(),
            members: contents.peers.into_iter().map(named).collect::<Result<_, String>>()?,
        })
    }

    /// Replaces the members in the file, on the disk of this machine. What a voter has saved about leases stays.
    ///
    /// # Errors
    /// The error of the system; the old file then stays.
    pub fn save(&self, peers: impl IntoIterator<Item = Remembered>) -> io::Result<()> {
        storage::replace_now(&self.path, &self.contents(self.with_members(&SystemStorage, peers)?)?)
    }

    /// Replaces the members in the file.
    ///
    /// # Errors
    /// As for [`save`](Self::save).
    ///
    /// # Cancel safety
    /// Safe: the file has either the old content or the new one.
    pub async fn save_to(&self, storage: &dyn Storage, peers: impl IntoIterator<Item = Remembered>) -> io::Result<()> {
        self.write_to(storage, self.with_members(storage, peers)?).await
    }

    fn with_members(&self, storage: &dyn Storage, peers: impl IntoIterator<Item = Remembered>) -> io::Result<State> {
        let lease = self.read_from(storage)?.ok().flatten().unwrap_or_default().lease;
        Ok(State { addr: None, members: peers.into_iter().collect(), lease })
    }

    pub(crate) async fn write_to(&self, storage: &dyn Storage, state: State) -> io::Result<()> {
        storage.replace(&self.path, self.contents(state)?).await
    }

    fn contents(&self, State { addr, members, lease }: State) -> io::Result<Vec<u8>> {
        let written = |Remembered { node, addr, also_at, left, known_by_ms, features }| Peer {
            node: node.to_string(),
            addr,
            also_at,
            left,
            known_by_ms,
            fabric_features: features.fabric_bits(),
            application_features: features.application_bits(),
        };
        let peers = members.into_iter().map(written).collect();
        let (cluster, node, lease) = (self.cluster.to_string(), self.node.to_string(), SavedLease::of(&lease));
        let contents = Contents { version: VERSION, cluster, node, addr, peers, lease };
        Ok(serde_json::to_vec_pretty(&contents)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn file(dir: &Path, node: &str) -> StateFile {
        StateFile::new(dir.join("state.json"), "prod".parse().unwrap(), node.parse().unwrap())
    }

    #[test]
    fn saved_peers_are_loaded_back_and_no_temporary_file_remains() {
        let dir = tempfile::tempdir().unwrap();
        let state = file(dir.path(), "a");
        assert_eq!(state.load().unwrap(), Loaded::Fresh);
        let peer = |node: &str, left| Remembered {
            node: node.parse().unwrap(),
            addr: "10.0.0.2:7000".parse().unwrap(),
            also_at: None,
            left,
            known_by_ms: left.then_some(7),
            features: if left { Features::NONE } else { Features::from_bits(1, u32::MAX) },
        };
        let peers = vec![peer("b", false), peer("c", true)];
        state.save(peers.clone()).unwrap();
        assert_eq!(state.load().unwrap(), Loaded::Peers(peers));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_foreign_or_damaged_file_is_set_aside_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        file(dir.path(), "a").save([]).unwrap();
        let Loaded::SetAside { to, reason } = file(dir.path(), "b").load().unwrap() else { panic!("not set aside") };
        assert_eq!(reason, "it belongs to a of cluster prod, this is b of prod");
        assert!(to.exists() && !dir.path().join("state.json").exists());
        fs::write(dir.path().join("state.json"), "{ half").unwrap();
        let Loaded::SetAside { to: second, reason } = file(dir.path(), "b").load().unwrap() else { panic!("kept") };
        assert!(reason.starts_with("it is not a state file"), "{reason}");
        assert_ne!(to, second);
        assert_eq!(fs::read_to_string(second).unwrap(), "{ half");
        assert_eq!(file(dir.path(), "b").load().unwrap(), Loaded::Fresh);
    }
}
