//! The released versions, and their files in the history.

use std::fs;
use std::path::Path;

use crate::Outcome;
use crate::shell::{output, text_of};

pub(crate) struct Release {
    pub(crate) name: &'static str,
    pub(crate) commit: &'static str,
    /// The binaries to build, with their packages.
    pub(crate) programs: &'static [(&'static str, &'static str)],
}

const AGENT: (&str, &str) = ("cluster", "cluster-agent");
/// Programs of this tree. That package has the dependencies that they need, so the release's lock file holds.
pub(crate) const SHARD_SERVER: (&str, &str) = ("shard_server", "counter");
pub(crate) const STREAMER: (&str, &str) = ("streamer", "counter");
const WALLET: (&str, &str) = ("wallet", "wallet");
pub(crate) const DURABLE_TOOL: (&str, &str) = ("cluster-durable", "cluster-durable");

pub(crate) const RELEASES: [Release; 8] = [
    Release { name: "0.1", commit: "a5c2d36", programs: &[AGENT] },
    Release { name: "0.2.0", commit: "41b66869", programs: &[AGENT] },
    Release { name: "0.3.0", commit: "221c92f6", programs: &[AGENT] },
    Release { name: "0.4.0", commit: "8b53ca64", programs: &[AGENT, SHARD_SERVER] },
    Release { name: "0.5.0", commit: "11c305e6", programs: &[AGENT, SHARD_SERVER, WALLET] },
    Release { name: "0.6.0", commit: "83466a0e", programs: &[AGENT, SHARD_SERVER, WALLET, DURABLE_TOOL] },
    Release { name: "0.7.0", commit: "bfe2eeed", programs: &[AGENT, SHARD_SERVER, WALLET, DURABLE_TOOL] },
    Release { name: "0.8.0", commit: "2ff56070", programs: &[AGENT, SHARD_SERVER, STREAMER, WALLET, DURABLE_TOOL] },
];

impl Release {
    /// Leaves its files in `dir`, which it empties first. They have the present time, so cargo takes them for changed.
    pub(crate) fn extract(&self, root: &Path, dir: &Path) -> Outcome {
        let failed = |error| format!("{}: {error}", dir.display());
        if dir.exists() {
            fs::remove_dir_all(dir).map_err(failed)?;
        }
        fs::create_dir_all(dir).map_err(failed)?;
        output(root, "git", &["archive", "--output", text_of(&dir.join("source.tar"))?, self.commit])
            .map_err(|why| format!("{why}this needs the whole history: `git fetch --unshallow`"))?;
        output(dir, "tar", &["-xmf", "source.tar"]).map(drop)
    }
}
