//! Checks that the files which the code map names exist. They are no links, so the check of links does not see them.

use std::fs;
use std::path::Path;

const PAGE: &str = "docs/dev/code-map.md";

/// A finding for each file that is missing.
pub(super) fn check(root: &Path) -> Result<Vec<String>, String> {
    let page = fs::read_to_string(root.join(PAGE)).map_err(|e| format!("{PAGE}: {e}"))?;
    let missing = files(&page).filter(|file| !root.join(file).exists());
    Ok(missing.map(|file| format!("{PAGE} names {file}, which is not there")).collect())
}

/// The files in the page's table, where `gossip/swim.rs` stands for `crates/cluster-gossip/src/swim.rs`.
fn files(page: &str) -> impl Iterator<Item = String> {
    let code = page.lines().filter(|line| line.starts_with('|')).flat_map(|row| row.split('`').skip(1).step_by(2));
    code.filter_map(|path| path.split_once('/')).map(|(name, file)| format!("crates/cluster-{name}/src/{file}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_has_moved_is_found() {
        let root = tempfile::tempdir().unwrap();
        let page = "See `bench/peers`.\n| `Subject` | `pool/here.rs`, `pool/deep/gone.rs` |";
        for (file, text) in [(PAGE, page), ("crates/cluster-pool/src/here.rs", "")] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let wanted = "docs/dev/code-map.md names crates/cluster-pool/src/deep/gone.rs, which is not there";
        assert_eq!(check(root.path()).unwrap(), [wanted]);
    }
}
