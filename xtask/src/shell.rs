//! Runs other programs, and prints what it runs.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::Outcome;

/// Prints the command, runs it, and fails if it fails.
pub(crate) fn run(root: &Path, program: &str, args: &[&str]) -> Outcome {
    let line = format!("{program} {}", args.join(" "));
    println!("\n=== {line}");
    let status = Command::new(program).args(args).current_dir(root).status();
    let status = status.map_err(|e| format!("`{line}` cannot be started: {e}"))?;
    if status.success() { Ok(()) } else { Err(format!("`{line}` failed ({status})")) }
}

/// Whether `cargo NAME` is installed.
pub(crate) fn has_cargo_command(name: &str) -> bool {
    says_its_version("cargo", &[name])
}

/// Whether a program is installed.
pub(crate) fn has_program(name: &str) -> bool {
    says_its_version(name, &[])
}

fn says_its_version(program: &str, args: &[&str]) -> bool {
    let mut probe = Command::new(program);
    let probe = probe.args(args).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    probe.is_ok_and(|status| status.success())
}

/// A path as a command-line argument.
pub(crate) fn text_of(path: &Path) -> Result<&str, String> {
    path.to_str().ok_or_else(|| format!("{} is not UTF-8", path.display()))
}

/// The standard output of a program.
pub(crate) fn output(root: &Path, program: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(args).current_dir(root).output();
    let output = output.map_err(|e| format!("`{program}` cannot be started: {e}"))?;
    if !output.status.success() {
        return Err(format!("`{program} {}` failed: {}", args.join(" "), String::from_utf8_lossy(&output.stderr)));
    }
    String::from_utf8(output.stdout).map_err(|e| format!("`{program}` wrote invalid UTF-8: {e}"))
}
