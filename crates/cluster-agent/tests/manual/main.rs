//! Runs the marked shell blocks of the manual, and compares what they print with what the pages show.
//! `CONTRIBUTING.md` describes the marks. The pages are read at run time, so a change to one needs no build.

#![cfg(target_os = "linux")]

mod compare;
mod page;
mod shell;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use page::Block;

/// Pages mostly wait for their agents.
const PAGES_AT_ONCE: usize = 3;

/// With `MANUAL_PAGE=PATH` it runs only that page, and prints the output of each block.
#[test]
fn commands_print_what_the_pages_show() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let chosen = std::env::var_os("MANUAL_PAGE").map(|page| root.join(page));
    let paths = match &chosen {
        Some(page) => vec![page.clone()],
        None => [vec![root.join("README.md")], pages_in(&root.join("docs"))].concat(),
    };
    let mut pages = Vec::new();
    for path in paths {
        let name = path.strip_prefix(root).unwrap_or(&path).display().to_string();
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
        let blocks = page::blocks(&text).unwrap_or_else(|error| panic!("{name}:{error}"));
        if !blocks.is_empty() {
            pages.push((name, blocks));
        }
    }
    assert!(!pages.is_empty(), "no page has a block that is marked with `<!-- run -->`");
    pages.retain(|(_, blocks)| shell::can_run(blocks));

    let next = AtomicUsize::new(0);
    let work = || {
        let mine = std::iter::from_fn(|| pages.get(next.fetch_add(1, Ordering::Relaxed)));
        Vec::from_iter(mine.flat_map(|(name, blocks)| failures(name, blocks, chosen.is_some())))
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let workers: [_; PAGES_AT_ONCE] = std::array::from_fn(|_| scope.spawn(work));
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

fn pages_in(dir: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            pages.extend(pages_in(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    pages.sort();
    pages
}

/// Runs a page, and describes each block that did not do what the page shows.
#[expect(clippy::print_stdout, reason = "the author of a page copies the output from here")]
fn failures(name: &str, blocks: &[Block], shows_output: bool) -> Vec<String> {
    let mut failures = Vec::new();
    for (block, outcome) in blocks.iter().zip(shell::run(blocks)) {
        let place = format!("{name}:{}", block.line);
        if shows_output && let Ok(actual) = &outcome {
            println!("--- {place} printed:\n{actual}");
        }
        let is_same = if block.exact { compare::matches_exactly } else { compare::matches };
        match (outcome, &block.expected) {
            (Err(why), _) => failures.push(format!("{place}: {why}")),
            (Ok(actual), Some(expected)) if !is_same(expected, &actual) => {
                failures.push(format!("{place}: the output differs\n--- expected:\n{expected}--- actual:\n{actual}"));
            }
            (Ok(_), _) => {}
        }
    }
    failures
}

/// `None` if the test is skipped.
fn failures_of(text: &str) -> Option<Vec<String>> {
    let blocks = page::blocks(text).unwrap();
    shell::can_run(&blocks).then(|| failures("page", &blocks, false))
}

#[test]
fn the_right_output_passes_and_a_wrong_word_fails() {
    let page = |word| {
        format!("<!-- setup who=n1 -->\n<!-- run -->\n```sh\necho $who is alive >&2\n```\n```text\nn1 is {word}\n```")
    };
    let Some(right) = failures_of(&page("alive")) else { return };
    assert_eq!(right, [""; 0]);
    let wrong = "page:3: the output differs\n--- expected:\nn1 is dead\n--- actual:\nn1 is alive\n";
    assert_eq!(failures_of(&page("dead")).unwrap(), [wrong]);
}

#[test]
fn a_wrong_number_fails_only_in_a_block_that_is_marked_exact() {
    for (mark, shown, count) in [("run", 200, 0), ("run exact", 503, 0), ("run exact", 200, 1)] {
        let page = format!("<!-- {mark} -->\n```sh\necho readyz 503\n```\n```text\nreadyz {shown}\n```");
        let Some(failures) = failures_of(&page) else { return };
        assert_eq!(failures.len(), count, "{mark}, {shown}: {failures:?}");
    }
}

#[test]
fn a_block_must_fail_exactly_if_it_is_marked_so() {
    for (mark, script, count) in [("run", "false\ntrue", 1), ("run fails", "false", 0), ("run fails", "true", 1)] {
        let Some(failures) = failures_of(&format!("<!-- {mark} -->\n```sh\n{script}\n```")) else { return };
        assert_eq!(failures.len(), count, "{mark}, {script}: {failures:?}");
    }
}

#[test]
fn a_page_can_wait_for_an_agent_on_a_fixed_port_and_leave_it_running() {
    let page = "<!-- setup
        export CLUSTER_TOKEN=$(cluster token new)
        cluster agent --name n1 --bind 127.0.0.2:7946 >n1.log 2>&1 &
        until_prints 'n1 .*alive' cluster members
        -->";
    let Some(failures) = failures_of(page) else { return };
    assert_eq!(failures, [""; 0]);
}
