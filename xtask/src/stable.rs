//! The workspace in `stable/`, which builds the Raft adapter and its example on stable openraft.

use std::fs;
use std::path::Path;

use crate::{Outcome, build, shell};

/// Runs clippy and the tests. With arguments, it runs only the tests that they select.
pub(crate) fn run(root: &Path, args: &[String]) -> Outcome {
    let target = crate::target(root);
    let target = format!("--target-dir={}", shell::text_of(&target)?);
    let dir = root.join("stable");
    let workspace = ["--locked", "--quiet", &target];
    if args.is_empty() {
        let clippy = [&["clippy", "--lib", "--bins", "--test=*"], &workspace[..], &["--", "-Dwarnings"]].concat();
        shell::run(&dir, "cargo", &clippy)?;
        resolves_for_a_user(root)?;
    }
    let alpha = build::program(root, "raft_kv")?;
    let args = Vec::from_iter(args.iter().map(String::as_str));
    let test = [&["test"], &workspace[..], &args].concat();
    shell::run_with(&dir, &[("RAFT_KV_ALPHA", &alpha), build::FULL_SIZE], "cargo", &test)
}

/// From outside, cargo finds a package's workspace in another way, and may take the main one with its alpha.
fn resolves_for_a_user(root: &Path) -> Outcome {
    let dir = tempfile::tempdir().map_err(|e| format!("no temporary directory: {e}"))?;
    let project = dir.path();
    let mut manifest = String::from("package.name = 'hello'\nlib.path = 'lib.rs'\n[dependencies]\n");
    for (folder, name) in [("crates", "cluster-manager"), ("stable", "cluster-raft-stable")] {
        manifest += &format!("{name}.path = {:?}\n", shell::text_of(&root.join(folder).join(name))?);
    }
    fs::write(project.join("Cargo.toml"), manifest).map_err(|e| format!("Cargo.toml: {e}"))?;
    fs::copy(root.join("stable/Cargo.lock"), project.join("Cargo.lock")).map_err(|e| format!("Cargo.lock: {e}"))?;
    if shell::output(project, "cargo", &["tree"])?.contains("openraft v0.10.0-alpha") {
        return Err("a user of cluster-raft-stable gets the alpha: exclude `stable` in the main Cargo.toml".into());
    }
    Ok(())
}
