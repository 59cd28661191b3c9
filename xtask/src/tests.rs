//! Runs the tests, with cargo-nextest if it is installed, otherwise with cargo itself.

use std::path::Path;

use crate::Outcome;
use crate::shell::{has_cargo_command, run};

/// The features that are tested in addition to the defaults.
pub(crate) const FEATURES: [&str; 2] = [
    "--features",
    "cluster-agent/full,cluster-testkit/mocks,cluster-testkit/planted,cluster-sim/planted,cluster-pool/lz4,cluster-pool/zstd",
];

/// Everything that needs no privileges: unit tests, integration tests on loopback, and doctests.
pub(crate) fn test(root: &Path, args: &[String]) -> Outcome {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if !has_cargo_command("nextest") {
        return run(root, "cargo", &[&["test", "--workspace", "--quiet"], &FEATURES[..], &args[..]].concat());
    }
    run(root, "cargo", &[&["nextest", "run", "--workspace"], &FEATURES[..], &args[..]].concat())?;
    // nextest runs no doctests. With arguments from the caller, only what was requested is run.
    if !args.is_empty() {
        return Ok(());
    }
    run(root, "cargo", &[&["test", "--workspace", "--doc", "--quiet"], &FEATURES[..]].concat())
}

/// The packages through which certificates and packets pass.
const ON_CRYPTO: [&str; 3] = ["cluster-pool", "cluster-manager", "cluster-agent"];

/// Runs the tests of everything that uses cryptography with another library, in a separate target directory, so that
/// the build with ring is kept.
pub(crate) fn crypto(root: &Path, library: &str) -> Outcome {
    let features = ON_CRYPTO.map(|package| format!("{package}/{library}")).join(",");
    let target = crate::target(root).join("crypto").display().to_string();
    let mut args = vec!["--no-default-features", "--features", &features, "--target-dir", &target];
    args.extend(ON_CRYPTO.iter().flat_map(|package| ["-p", package]));
    let runner: &[&str] =
        if has_cargo_command("nextest") { &["nextest", "run"] } else { &["test", "--tests", "--quiet"] };
    run(root, "cargo", &[runner, &args[..]].concat())
}

/// Runs every example of every crate to its end. Builds them as the tests do, so that the build is reused.
pub(crate) fn examples(root: &Path) -> Outcome {
    run(root, "cargo", &[&["build", "--quiet", "--workspace", "--examples"], &FEATURES[..]].concat())?;
    let built = crate::target(root);
    let mut found = Vec::new();
    for package in std::fs::read_dir(root.join("crates")).map_err(|e| e.to_string())?.flatten() {
        let Ok(examples) = std::fs::read_dir(package.path().join("examples")) else { continue };
        found.extend(
            examples.flatten().filter_map(|file| Some(file.path().file_stem()?.to_string_lossy().into_owned())),
        );
    }
    found.sort();
    if found.is_empty() {
        return Err("no crate has an example".into());
    }
    for name in found {
        let example = built.join("debug/examples").join(name);
        run(root, &example.display().to_string(), &[])?;
    }
    Ok(())
}
