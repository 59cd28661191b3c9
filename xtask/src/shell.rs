//! Runs other programs, and prints what it runs.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::{Outcome, interrupt};

/// A command without the variables that `cargo run` has set for this package. The build script of ring watches them, so
/// everything above ring would be rebuilt whenever `cargo xtask` and plain `cargo` take turns.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    // It would replace the wrapper of .cargo/optimised.toml, and so turn the long tests off.
    command.env_remove("RUSTC_WRAPPER");
    if Path::new("/sys/kernel/mm/transparent_hugepage").exists() && std::env::var_os("MALLOC_CONF").is_none() {
        // The compiler's allocator then takes huge pages, which saves it a twentieth of its time.
        command.envs(["MALLOC_CONF", "_RJEM_MALLOC_CONF"].map(|name| (name, "thp:always,metadata_thp:always")));
    }
    command
}

/// Prints the command, runs it, and fails if it fails.
pub(crate) fn run(root: &Path, program: &str, args: &[&str]) -> Outcome {
    run_with(root, &[], program, args)
}

/// The same, with these variables.
pub(crate) fn run_with(root: &Path, variables: &[(&str, &str)], program: &str, args: &[&str]) -> Outcome {
    let (mut command, line) = announce(root, variables, program, args)?;
    let status = command.status().map_err(|e| format!("`{line}` cannot be started: {e}"))?;
    if status.success() { Ok(()) } else { Err(format!("`{line}` failed ({status})")) }
}

/// Prints a command that is about to run, and returns it with the printed line.
pub(crate) fn announce(
    root: &Path,
    variables: &[(&str, &str)],
    program: &str,
    args: &[&str],
) -> Result<(Command, String), String> {
    // After Ctrl-C, a task with several commands starts no further one.
    interrupt::check()?;
    let settings: String = variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
    let line = format!("{settings}{program} {}", args.join(" "));
    println!("\n=== {line}");
    let mut command = command(program);
    command.args(args).envs(variables.iter().copied()).current_dir(root);
    Ok((command, line))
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
    let output = command(program).args(args).current_dir(root).output();
    let output = output.map_err(|e| format!("`{program}` cannot be started: {e}"))?;
    if !output.status.success() {
        return Err(format!("`{program} {}` failed: {}", args.join(" "), String::from_utf8_lossy(&output.stderr)));
    }
    String::from_utf8(output.stdout).map_err(|e| format!("`{program}` wrote invalid UTF-8: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_do_not_inherit_the_variables_of_this_package() {
        assert!(std::env::var_os("CARGO_PKG_NAME").is_some(), "cargo sets it for tests, too");
        let variables = output(Path::new("."), "env", &[]).unwrap();
        let has = |name| variables.lines().any(|line| line.starts_with(name));
        assert!(has("PATH=") && !has("CARGO_PKG_NAME=") && !has("CARGO_MANIFEST_DIR="));
    }
}
