//! The result of a test, and the table of all results.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::plan::Stage;

/// A test prints this, followed by its number of nodes, a bar, and what it has checked.
const CHECKED: &str = "checked: ";

/// How many lines of output are shown from the panic of a failed test, and from its end.
const TAIL: usize = 25;

/// A finished test.
#[derive(Debug)]
pub(super) struct Finished {
    stage: &'static str,
    name: String,
    took: Duration,
    nodes: String,
    checked: String,
    pub(super) failure: Option<String>,
    output: PathBuf,
}

impl Finished {
    pub(super) fn new(stage: &'static str, name: &str, took: Duration, output: &Path, failure: Option<String>) -> Self {
        let log = std::fs::read(output.join("test.log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let (nodes, checked) = checked(&log);
        let nodes = nodes.or_else(|| agents_in(output)).map_or_else(|| "-".to_owned(), |nodes| nodes.to_string());
        // Test names are sentences, and most tests need to say no more.
        let sentence = || name.rsplit("::").next().unwrap_or_default().replace('_', " ");
        let checked = if checked.is_empty() { sentence() } else { checked };
        Self { stage, name: name.to_owned(), took, nodes, checked, failure, output: output.to_owned() }
    }

    /// The line printed when the test ends.
    pub(super) fn line(&self) -> String {
        let (name, took) = (format!("{}::{}", self.stage, self.name), seconds(self.took));
        let Some(failure) = &self.failure else { return format!("ok      {name} ({took})") };
        let log = std::fs::read(self.output.join("test.log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let tail: String = excerpt(&log).map(|line| format!("    {line}\n")).collect();
        format!("FAILED  {name} ({took}): {failure}\n{tail}    node logs: {}", self.output.display())
    }

    /// Removes the output of a test that passed, unless it is to be kept.
    pub(super) fn tidy_up(&self, keep: bool) {
        if !keep && self.failure.is_none() {
            let _is_cleared_by_the_next_run = std::fs::remove_dir_all(&self.output);
        }
    }
}

/// The last lines of a test's output, after its first panic: a backtrace can push that out of them.
fn excerpt(log: &str) -> impl Iterator<Item = &str> {
    let earlier = log.lines().count().saturating_sub(TAIL);
    let panic = log.lines().take(earlier).skip_while(|line| !line.contains(" panicked at ")).take(TAIL);
    panic.chain(log.lines().skip(earlier))
}

/// How many agents have saved their output: one file each, and more if they were restarted.
fn agents_in(output: &Path) -> Option<u32> {
    let files = std::fs::read_dir(output).ok()?.flatten();
    let names = files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".events")?.to_owned()));
    let count = names.filter(|name| !name.contains('-')).count();
    u32::try_from(count).ok().filter(|count| *count > 0)
}

/// The number of nodes and what was checked. If there are several lines, the highest number and all texts.
fn checked(log: &str) -> (Option<u32>, String) {
    let told = log.lines().filter_map(|line| line.split_once(CHECKED)?.1.split_once(" | "));
    let told: Vec<(&str, &str)> = told.collect();
    let nodes = told.iter().filter_map(|(nodes, _)| nodes.parse::<u32>().ok()).max();
    let texts: Vec<&str> = told.iter().map(|(_, text)| *text).collect();
    (nodes, texts.join("; "))
}

fn seconds(took: Duration) -> String {
    format!("{:.1} s", took.as_secs_f64())
}

/// The table of all tests, including those that were skipped.
pub(super) fn table(finished: &[Finished], skipped: &[(&Stage, String)]) -> String {
    let short = |test: &Finished| test.name.rsplit("::").next().unwrap_or_default().to_owned();
    let width = finished.iter().map(|test| short(test).len()).max().unwrap_or(4).max(4);
    let mut table = format!("{:<9}  {:<width$}  {:>5}  {:>7}  CHECKED\n", "STAGE", "TEST", "NODES", "TIME");
    for test in finished {
        let checked = test.failure.as_ref().map_or_else(|| test.checked.clone(), |why| format!("FAILED: {why}"));
        let (stage, name, nodes, took) = (test.stage, short(test), &test.nodes, seconds(test.took));
        table += &format!("{stage:<9}  {name:<width$}  {nodes:>5}  {took:>7}  {checked}\n");
    }
    for (stage, why) in skipped {
        table += &format!("{:<9}  {} tests skipped: {why}\n", stage.name, stage.tests.len());
    }
    let failed: Vec<&Finished> = finished.iter().filter(|test| test.failure.is_some()).collect();
    if !failed.is_empty() {
        table += "\nnode logs of failed tests:\n";
        table.extend(failed.iter().map(|test| format!("  {}\n", test.output.display())));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_checked_is_found_wherever_it_stands_in_a_line() {
        let log = "test a ... checked: 16 | nobody was declared\nother\nchecked: 4 | and a leave\nok";
        assert_eq!(checked(log), (Some(16), "nobody was declared; and a leave".into()));
        assert_eq!(checked("nothing"), (None, String::new()));
    }

    #[test]
    fn the_reason_of_a_panic_is_shown_however_much_follows_it() {
        let log = format!("noise\nthread 'a' panicked at a.rs:1:1:\nthe reason\n{}the end", "frame\n".repeat(500));
        let shown = Vec::from_iter(excerpt(&log));
        assert_eq!(shown[1], "the reason");
        assert_eq!(shown.last(), Some(&"the end"));
        assert!(shown.len() <= 2 * TAIL);
    }

    #[test]
    fn the_output_of_what_failed_stays_and_what_passed_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("test.log"), "test a ... ok\n").unwrap();
        let why = Some("failed (exit status: 101)".to_owned());
        let failed = Finished::new("links", "it::a_b", Duration::from_secs(1), dir.path(), why);
        failed.tidy_up(false);
        assert!(dir.path().exists() && failed.line().contains("test a ... ok"), "its last words are shown");
        let shown = table(&[failed], &[]);
        assert!(shown.contains("exit status: 101") && shown.contains(&dir.path().display().to_string()), "{shown}");

        for file in ["n1.events", "n2.events", "n2-2.events", "n1.log"] {
            std::fs::write(dir.path().join(file), "").unwrap();
        }
        let good = Finished::new("links", "it::a_b", Duration::from_secs(1), dir.path(), None);
        assert_eq!((good.nodes.as_str(), good.checked.as_str()), ("2", "a b"), "two agents, one of them started twice");
        good.tidy_up(true);
        assert!(dir.path().exists());
        good.tidy_up(false);
        assert!(!dir.path().exists());
    }
}
