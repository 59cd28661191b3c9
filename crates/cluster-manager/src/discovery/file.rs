//! Discovery through a file that another program writes: one seed per line, and comments after `#`.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use cluster_pool::identity::internal::input;

use super::{Discovery, DiscoveryError};
use crate::joining::join::JoinSeed;

/// A longer file is not a list of seeds, in MiB.
const FILE_MIB_MAX: u64 = 1;

/// Reads a file every two seconds. This notices every change, even a symbolic link with a new target, or a change on a
/// network disk. Each line is an address or a name, with the [default port](JoinSeed::DEFAULT_PORT) unless it has one;
/// `#` starts a comment. If any line is invalid, the whole file is rejected, because it may be half written.
/// To keep a node from reading a half-written file, write a new file and rename it over the old one. The file may have
/// up to 1 MiB.
///
/// ```no_run
/// use cluster_manager::discovery::FileDiscovery;
/// use cluster_manager::{Cluster, Credentials, Profile};
///
/// async fn start(credentials: Credentials) -> Result<Cluster, Box<dyn std::error::Error>> {
///     let seeds = FileDiscovery::new("/etc/cluster/seeds"); // read for as long as the node lives
///     Ok(Cluster::builder(credentials, Profile::Lan).discover(seeds).start().await?)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct FileDiscovery {
    path: PathBuf,
}

impl FileDiscovery {
    /// Uses the file at `path`, which need not exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    fn unavailable(&self, reason: impl ToString) -> DiscoveryError {
        DiscoveryError::Unavailable { what: self.describe(), reason: reason.to_string() }
    }

    fn parse(&self, bytes: &[u8]) -> Result<Vec<JoinSeed>, DiscoveryError> {
        let text = input::text(bytes).map_err(|e| self.unavailable(e))?;
        let wrong = |line, source| match input::may_hold_key(&text) {
            true => {
                self.unavailable(format!("line {line} is no seed, and is not shown because the file may hold a key"))
            }
            false => DiscoveryError::Malformed { what: format!("{} line {line}", self.describe()), source },
        };
        // A line of a key may look like a name, and would be sent to the name servers.
        let may_be_secret = input::may_hold_key(&text) || input::is_hexadecimal_secret(&text);
        let read = if may_be_secret { str::parse } else { JoinSeed::with_default_port };
        input::entries(&text).map(|(line, entry)| read(entry).map_err(|source| wrong(line, source))).collect()
    }
}

#[async_trait]
impl Discovery for FileDiscovery {
    fn describe(&self) -> String {
        format!("file {}", self.path.display())
    }

    async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        let path = self.path.clone();
        // Read on a separate thread, so that a disk that hangs cannot block the node.
        let read = tokio::task::spawn_blocking(move || input::read(&path, FILE_MIB_MAX));
        self.parse(&read.await.map_err(|e| self.unavailable(e))?.map_err(|e| self.unavailable(e))?)
    }

    fn period(&self) -> Duration {
        Duration::from_secs(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_read_anew_each_time_and_what_is_wrong_with_it_is_named_by_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seeds");
        let discovery = FileDiscovery::new(&path);
        let missing = discovery.find().await.unwrap_err().to_string();
        assert!(missing.contains("seeds: No such file"), "{missing}");
        std::fs::write(&path, "# ours\n10.0.0.1\n\n  db-1.internal:7946  # the old one\n").unwrap();
        let found = discovery.find().await.unwrap();
        assert_eq!(found, ["10.0.0.1:7946", "db-1.internal:7946"].map(|s| s.parse::<JoinSeed>().unwrap()));
        std::fs::write(&path, "10.0.0.1:7946\n10.0.0\n").unwrap();
        let wrong = cluster_pool::identity::internal::display_chain(&discovery.find().await.unwrap_err());
        assert!(wrong.contains("seeds line 2 needs to be corrected: \"10.0.0\" is not a valid seed"), "{wrong}");
        std::fs::write(&path, "#".repeat(1024 * 1024 + 1)).unwrap();
        assert!(discovery.find().await.unwrap_err().to_string().contains("longer than 1 MiB"));
        std::fs::write(&path, [0xff, 0xfe, b'a']).unwrap();
        assert!(discovery.find().await.unwrap_err().to_string().contains("UTF-8"));
        std::fs::write(&path, "").unwrap();
        assert!(discovery.find().await.unwrap().is_empty(), "nobody is an answer");
    }

    #[test]
    fn seeds_are_the_same_however_the_file_was_saved() {
        let wide: Vec<u8> = "\u{feff}a:1\r\nb:2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [&b"\xef\xbb\xbfa:1\nb:2\n"[..], b"# ours\ra:1\rb:2\r", b"a:1 # K\xf6ln\nb:2", &wide] {
            let found = FileDiscovery::new("seeds").parse(saved).unwrap();
            assert_eq!(found, ["a:1", "b:2"].map(|seed| JoinSeed::Name(seed.into())), "{saved:?}");
        }
    }
}
