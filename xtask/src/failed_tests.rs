//! Runs tests so that the error names those that have failed.
//!
//! The gate goes on after a failure, so the runner's own report is thousands of lines above the end of the log, and a
//! CI service may keep only that end.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Outcome;
use crate::process_group::ProcessGroup;

const LINES_MAX: usize = 12;
const LINE_CHARS_MAX: usize = 240;

/// Runs `cargo test`, which reports on its standard output.
pub(crate) fn run_cargo_test(command: &mut Command, limit: Duration) -> Outcome {
    // A pipe would stay open for as long as a server lives that a failed test has left behind.
    let file = tempfile::NamedTempFile::new().map_err(output_lost)?;
    let running = ProcessGroup::spawn(command.stdout(file.reopen().map_err(output_lost)?))?;
    let mut output = Vec::new();
    let mut print_new_output = || {
        let printed = output.len();
        file.as_file().read_to_end(&mut output).map_err(output_lost)?;
        io::stdout().write_all(&output[printed..]).map_err(output_lost)
    };
    let outcome = running.wait_with(limit, &mut print_new_output).and(print_new_output());
    let output = String::from_utf8_lossy(&output);
    outcome.map_err(|why| format!("`cargo test` failed ({why}){}", listed(of_cargo_test(&output))))
}

/// Runs cargo-nextest, which reports on its standard error and gives each test pipes of its own. Returns the verdict and
/// the report.
pub(crate) fn run_nextest(command: &mut Command) -> Result<(Outcome, String), String> {
    let spawned = command.stderr(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|error| format!("cargo-nextest cannot be started: {error}"))?;
    let mut output = String::new();
    for line in BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line) + "\n";
        eprint!("{line}");
        output += &line;
    }
    let outcome = match child.wait().map_err(output_lost)? {
        status if status.success() => Ok(()),
        status => Err(format!("`cargo nextest run` failed ({status}){}", listed(of_nextest(&output)))),
    };
    Ok((outcome, output))
}

/// The name of each failed test, followed by the place and the first line of its panic.
fn of_cargo_test(output: &str) -> impl Iterator<Item = &str> {
    output.split("\n---- ").skip(1).filter_map(|report| report.split_once(" stdout ----")).flat_map(|(name, text)| {
        let panic = text.split_once(" panicked at ").map_or("", |(_, panic)| panic);
        [name].into_iter().chain(panic.lines().take(2))
    })
}

/// The lines below the summary, which has one for each failed test.
fn of_nextest(output: &str) -> impl Iterator<Item = &str> {
    output.rsplit_once(" Summary [").map_or("", |(_, summary)| summary).lines().skip(1).map(str::trim)
}

fn listed<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    lines.take(LINES_MAX).map(|line| format!("\n  {line:.LINE_CHARS_MAX$}")).collect()
}

fn output_lost(error: io::Error) -> String {
    format!("the output of the tests cannot be read: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn the_error_of_cargo_test_has_each_name_and_panic() {
        let script = r"printf 'test a ... ok\n\n---- b::c stdout ----\nlog\nthread b::c panicked at b.rs:1:2:\nwrong\nnote\n'
                       printf '\n---- d stdout ----\nError: 7\n'; exit 101";
        let error = run_cargo_test(&mut shell(script), Duration::from_secs(60)).unwrap_err();
        assert_eq!(Vec::from_iter(error.split("\n  ").skip(1)), ["b::c", "b.rs:1:2:", "wrong", "d"]);
        assert_eq!(run_cargo_test(&mut shell("true"), Duration::from_secs(60)), Ok(()));
    }

    #[test]
    fn the_error_of_nextest_has_the_lines_below_its_summary() {
        let script = r"printf '  PASS [ 1s] a\n  Summary [ 2s] 2 tests run\n  TIMEOUT [ 2s] b\n' >&2; exit 100";
        let error = run_nextest(&mut shell(script)).unwrap().0.unwrap_err();
        assert_eq!(Vec::from_iter(error.split("\n  ").skip(1)), ["TIMEOUT [ 2s] b"]);
        assert_eq!(run_nextest(&mut shell("true")).unwrap().0, Ok(()));
    }
}
