//! The checks before a release. Each needs a build of its own, another tool or the network, so the gate runs none.

use std::path::Path;

use clap::ValueEnum;

use crate::shell::{output, run, run_with, text_of};
use crate::{Outcome, build};

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Check {
    /// No dependency has a security advisory (needs cargo-deny and the network)
    Advisories,
    /// Agents for ARM64 Linux form a cluster with native ones (needs qemu-user and gcc-aarch64-linux-gnu): with rustup's
    /// target, or the compiler in SYSTEMS_RUSTC
    Arm64,
    /// Each crate compiles alone, with its default features and with more
    Crates,
    /// The crates compile with the oldest supported Rust: rustup's, or the compiler in MSRV_RUSTC
    Msrv,
    /// Each crate can be packaged, and builds from its package
    Package,
    /// The libraries and the agent type-check for macOS and Windows, and the tests and xtask for macOS: with rustup's
    /// targets, or the compiler in SYSTEMS_RUSTC
    Systems,
    /// No planted bug can take effect in a release build of the agent (needs nm)
    Symbols,
}

/// Runs these checks, or all of them, and reports each that fails.
pub(crate) fn run_all(root: &Path, checks: &[Check]) -> Outcome {
    let checks = if checks.is_empty() { Check::value_variants() } else { checks };
    let outcomes = checks.iter().map(|check| match check {
        Check::Advisories => run(root, "cargo", &["deny", "check", "advisories"]),
        Check::Arm64 => arm64(root),
        Check::Crates => crate::crates::run_all(root),
        Check::Msrv => msrv(root),
        Check::Package => run(root, "cargo", &["package", "--package", "cluster-*"]),
        Check::Systems => systems(root),
        Check::Symbols => symbols(root),
    });
    let failures: Vec<String> = outcomes.filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

fn msrv(root: &Path) -> Outcome {
    let version = env!("CARGO_PKG_RUST_VERSION");
    let rustc =
        std::env::var("MSRV_RUSTC").or_else(|_| output(root, "rustup", &["which", "--toolchain", version, "rustc"]));
    let rustc = rustc.map_err(|why| format!("{why}\nrun `rustup toolchain install {version}`, or set MSRV_RUSTC"))?;
    let found = output(root, rustc.trim(), &["--version"])?;
    if !found.starts_with(&format!("rustc {version}.")) {
        return Err(format!("MSRV_RUSTC is {}, not {version}", found.trim()));
    }
    let (rustc, dir) = (format!("RUSTC={}", rustc.trim()), crate::target(root).join("msrv"));
    run(root, "env", &[&rustc, "cargo", "check", "--quiet", "--package", "cluster-*", "--target-dir", text_of(&dir)?])
}

const ARM64_LINUX: &str = "aarch64-unknown-linux-gnu";
const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";

fn cross_compiler() -> String {
    std::env::var("SYSTEMS_RUSTC").unwrap_or_else(|_| "rustc".into())
}

fn arm64(root: &Path) -> Outcome {
    const LINKER: &str = "aarch64-linux-gnu-gcc";
    for (program, package) in [("qemu-aarch64", "qemu-user"), (LINKER, "gcc-aarch64-linux-gnu")] {
        output(root, program, &["--version"]).map_err(|why| format!("{why}\nit needs Debian's {package}"))?;
    }
    let dir = crate::target(root).join("arm64");
    let tools = [("RUSTC", &*cross_compiler()), ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", LINKER)];
    let build = [
        "build",
        "--quiet",
        "--package=cluster-agent",
        "--bin=cluster",
        "--target",
        ARM64_LINUX,
        "--target-dir",
        text_of(&dir)?,
    ];
    run_with(root, &tools, "cargo", &build).map_err(|why| {
        format!("{why}\nit needs `rustup target add {ARM64_LINUX}`, or such a compiler in SYSTEMS_RUSTC")
    })?;

    let agent = dir.join(ARM64_LINUX).join("debug/cluster");
    let libraries = std::env::var("QEMU_LD_PREFIX").unwrap_or_else(|_| "/usr/aarch64-linux-gnu".into());
    let selection = build::selection_of(&["cluster-agent"].into());
    let mut test = vec!["test", build::OPTIMISED, "--test=it"];
    test.extend(selection.iter().map(String::as_str).chain(["--", "arm64::", "--ignored"]));
    run_with(root, &[("ARM64_AGENT", text_of(&agent)?), ("QEMU_LD_PREFIX", &libraries)], "cargo", &test)
}

/// Type-checks only, so it needs no C compiler for the other system.
fn systems(root: &Path) -> Outcome {
    let rustc = format!("RUSTC={}", cross_compiler());
    let wrapper = format!("RUSTC_WRAPPER={}", text_of(&root.join("xtask/rustc-for-systems"))?);
    let dir = crate::target(root).join("systems");
    // The third keeps blake3 from its assembly code.
    let variables = [&rustc, &wrapper, "CARGO_FEATURE_PURE=1", "RUSTFLAGS=--deny warnings"];
    // Some dependencies of the tests have C code, which is never linked here.
    let no_c = ["CC_aarch64_apple_darwin=true", "CXX_aarch64_apple_darwin=true", "AR_aarch64_apple_darwin=true"];
    // SQLite then counts as installed, and is not compiled.
    let no_sqlite = ["LIBSQLITE3_SYS_USE_PKG_CONFIG=1", "SQLITE3_LIB_DIR=."];
    let products = vec!["--package", "cluster-*"];
    let tests = [build::selection(), vec!["--all-targets"]].concat();
    for (target, selection) in [(MACOS, &tests), (MACOS, &products), (WINDOWS, &products)] {
        // Stands in for the build script of ring, by the name of the library that it links.
        let ring = format!("--config=target.{target}.ring_core_0_17_14_.rustc-link-lib=[]");
        let check = ["cargo", "check", "--quiet", &ring, "--target", target, "--target-dir", text_of(&dir)?];
        run(root, "env", &[&variables[..], &no_c, &no_sqlite, &check, selection].concat()).map_err(|why| {
            format!("{why}\nit needs `rustup target add {target}`, or such a compiler in SYSTEMS_RUSTC")
        })?;
    }
    Ok(())
}

/// Also builds the agent with the bugs, to show that they would be found.
fn symbols(root: &Path) -> Outcome {
    let agent = crate::target(root).join("release/cluster");
    let build = ["build", "--release", "--quiet", "--package", "cluster-agent"];
    for (more, is_expected) in
        [(&["--package=cluster-sites", "--features=cluster-sites/planted"][..], true), (&[], false)]
    {
        run(root, "cargo", &[&build, more].concat())?;
        let symbols = output(root, "nm", &["--demangle", text_of(&agent)?])?;
        if symbols.contains("cluster_sites::planting::take_effect") != is_expected {
            let can = if is_expected { "cannot" } else { "can" };
            return Err(format!("with the arguments {more:?}, bugs {can} be planted in the agent"));
        }
    }
    Ok(())
}
