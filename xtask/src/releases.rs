//! The releases that today's code is tested beside, and their files in the history.

use std::fs;
use std::path::Path;

use crate::Outcome;
use crate::shell::{output, text_of};

pub(crate) struct Release {
    pub(crate) name: &'static str,
    commit: &'static str,
}

/// The one release that a node runs beside.
pub(crate) const LAST: Release = Release { name: "0.9.0", commit: "c960336c" };

/// The newest release that a node refuses.
pub(crate) const REFUSED: Release = Release { name: "0.8.0", commit: "2ff56070" };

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
