//! The simulation runner as its users see it: real processes.

use std::path::Path;
use std::process::{Command, Output};

use outside_tools::{first_of, sized};

fn run(args: &[&str], dir: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_cluster-sim")).args(args).current_dir(dir).output().unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// One scenario of each kind: starts, stops, losses, pauses, large transfers, congested paths, new certificates, and
/// several faults at once; on the engine alone and on the whole stack.
#[test]
fn the_same_seed_gives_the_same_trace_in_two_processes() {
    let dir = tempfile::tempdir().unwrap();
    for scenario in first_of(
        1,
        [
            "quick-restart",
            "loss-15",
            "thin-link",
            "simultaneous",
            "starved",
            "clogged",
            "rotation",
            "metadata",
            "everything",
            "swarm",
        ],
    ) {
        let output = run(&["scenarios", scenario, "--seeds", "1", "--verify", "--level", "L1"], dir.path());
        assert!(output.status.success(), "{scenario}: {}", text(&output));
    }
    let output = run(&["scenarios", "halves", "--seeds", sized("1", "4"), "--verify", "--level", "L0"], dir.path());
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn hashes_stay_equal_unless_the_behaviour_changes() {
    let dir = tempfile::tempdir().unwrap();
    let hashes = |more: &[&str]| {
        let args = ["scenarios", "crash-one", "--seeds", "2", "--level", "L1", "--hashes"];
        String::from_utf8(run(&[&args, more].concat(), dir.path()).stdout).unwrap()
    };
    let first = hashes(&[]);
    let runs: Vec<&str> = first.lines().map(|line| line.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(runs, ["crash-one L1 1", "crash-one L1 2"]);
    assert_eq!(hashes(&[]), first);
    assert_ne!(hashes(&["--disturb"]), first);
}

#[test]
fn a_run_that_differs_is_caught_and_the_first_event_is_shown() {
    let dir = tempfile::tempdir().unwrap();
    let output = run(&["scenarios", "crash-one", "--seed", "1", "--verify", "--disturb"], dir.path());
    assert!(!output.status.success());
    let said = text(&output);
    assert!(said.contains("failed: cargo xtask sim crash-one --seed 1 --level L"), "it is named at once: {said}");
    let (_, shown) = said.split_once("two runs of one seed differ, first here:").expect(&said);
    let lines: Vec<&str> = shown.lines().skip(1).take(2).collect();
    // Both at the same position and time of the trace, with different contents.
    assert!(lines.iter().all(|line| line.contains("5s step the wall clock of 0 by ")), "{said}");
    assert_ne!(lines[0], lines[1]);
}

#[test]
fn lifelines_can_be_turned_on_for_a_seed_that_draws_none() {
    let crash = cluster_sim::catalogue::entry("crash-one").unwrap();
    let seed = (1..100).find(|seed| !crash.scenario(*seed).lifelines).unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    // A run that differs leaves a bundle.
    let args = [
        "scenarios",
        "crash-one",
        "--seed",
        &seed,
        "--level",
        "L1",
        "--lifelines",
        "--verify",
        "--disturb",
        "--no-shrink",
    ];
    let said = text(&run(&args, dir.path()));
    assert!(said.contains("--level L1 --lifelines"), "{said}");
    let trace = std::fs::read_to_string(dir.path().join(format!("target/sim/crash-one-{seed}-L1/trace.txt"))).unwrap();
    assert!(trace.contains("ProcessEnded"));
}

/// The summary as printed. Leaves out the number of events and the duration, because they say nothing about what was
/// run.
#[test]
fn a_summary_says_what_ran_at_which_level_and_for_how_long() {
    let dir = tempfile::tempdir().unwrap();
    let mut said = String::new();
    for args in ["crash-one", "halves"].map(|name| [name, "--seeds", "2", "--level", "L0"]) {
        let output = run(&[&["scenarios"][..], &args].concat(), dir.path());
        assert!(output.status.success(), "{}", text(&output));
        said += &format!("$ cargo xtask sim {}\n{}\n", args.join(" "), String::from_utf8_lossy(&output.stdout));
    }
    insta::with_settings!({ filters => vec![
        (r"\| \d+ \|\n", "| [events] |\n"),
        (r"(\d+) runs in \d+ s, \d+ s of a core", "$1 runs in [time]"),
    ] }, { insta::assert_snapshot!(said) });
}

#[test]
fn a_failure_comes_with_a_schedule_that_plays_again() {
    let dir = tempfile::tempdir().unwrap();
    let output = run(&["scenarios", "crash-one", "--seed", "3"], dir.path());
    assert!(output.status.success(), "{}", text(&output));
    assert!(!dir.path().join("target").exists(), "no failure, no bundle");

    // A schedule that must fail: it expects no failures, although a node dies.
    let entry = cluster_sim::catalogue::entry("crash-one").unwrap();
    let scenario = entry.scenario(3).expecting(|e| e.no_failures = true);
    let saved = serde_json::json!({ "version": 1, "level": "L1", "seed": 3, "scenario": scenario });
    let file = dir.path().join("schedule.json");
    std::fs::write(&file, saved.to_string()).unwrap();
    let output = run(&["replay", file.to_str().unwrap()], dir.path());
    assert!(!output.status.success());
    let said = text(&output);
    assert!(said.contains("broken: nobody is declared failed: at "), "{said}");
    assert!(said.contains("Crash("), "the steps are shown: {said}");
}

#[test]
fn the_runner_explains_why_it_cannot_run_its_input() {
    let dir = tempfile::tempdir().unwrap();
    let output = run(&["scenarios", "no-such"], dir.path());
    assert!(!output.status.success());
    assert!(text(&output).contains("there is no scenario \"no-such\""), "{}", text(&output));
    let file = dir.path().join("x.json");
    std::fs::write(&file, "{").unwrap();
    let output = run(&["replay", file.to_str().unwrap()], dir.path());
    assert!(text(&output).contains("x.json: it is truncated (EOF"), "{}", text(&output));
    let output = run(&["scenarios", "closed-links", "--level", "L0"], dir.path());
    assert!(text(&output).contains("nothing to show at that level"), "{}", text(&output));
    let output = run(&["scenarios", "--level", "L7"], dir.path());
    assert_eq!(output.status.code(), Some(2));
}

/// Every command that reads a file reports an error in it with the file's name, the position, and what to do.
#[test]
fn a_schedule_that_cannot_be_played_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let scenario = cluster_sim::catalogue::entry("crash-one").unwrap().scenario(3);
    let good = serde_json::json!({ "version": 1, "level": "L1", "seed": 3, "scenario": scenario });
    let mut of_tomorrow = good.clone();
    of_tomorrow["version"] = 2.into();
    of_tomorrow["scenario"] = "in another form".into();
    let mut of_nobody = good.clone();
    of_nobody["scenario"]["steps"][1]["act"] = serde_json::json!({ "Pause": 77 });
    let mut cut_from_nobody = good.clone();
    cut_from_nobody["scenario"]["steps"][1]["act"] = serde_json::json!({ "Split": [[0], [88]] });
    let whole = good.to_string();
    let bad = [
        (whole[..whole.len() / 2].to_owned(), "it is truncated (EOF", "copy it again"),
        (String::new(), "it is truncated (EOF", "copy it again"),
        (
            of_tomorrow.to_string(),
            "it has version 2, and this program reads version 1",
            "play it with the program that wrote it",
        ),
        (of_nobody.to_string(), "step 1, Pause(77) at 0 ms", "node 77 was never started, or not yet"),
        (cut_from_nobody.to_string(), "step 1, Split([0], [88]) at 0 ms", "node 88 is never started"),
        ("[1, 2]".to_owned(), "it is not a saved schedule", "invalid"),
    ];
    for (contents, what, hint) in bad {
        // Named as in a bundle, so that its directory can be given instead.
        let file = dir.path().join("schedule.json");
        std::fs::write(&file, &contents).unwrap();
        for (command, path) in [("replay", file.as_path()), ("replay", dir.path()), ("shrink", dir.path())] {
            let output = run(&[command, path.to_str().unwrap()], dir.path());
            let said = text(&output);
            assert_eq!(output.status.code(), Some(1), "{command}: {said}");
            assert!(said.contains("error: ") && said.contains("schedule.json: "), "{command}: {said}");
            assert!(said.contains(what) && said.contains(hint), "{command}: {said}");
        }
    }
    let output = run(&["replay", "no-such-file.json"], dir.path());
    assert!(text(&output).contains("error: no-such-file.json: No such file"), "{}", text(&output));
}

/// A few of them, from the membership core, the pool, the event loop and the disk; `cargo xtask sim planted` does this
/// with all of them.
#[cfg(feature = "planted")]
#[test]
fn planted_mistakes_become_as_small_as_promised_and_play_again_elsewhere() {
    use cluster_sim::bugs::SHOWN;
    use cluster_testkit::internal::Saved;

    let dir = tempfile::tempdir().unwrap();
    let some = Vec::from_iter(first_of(
        1,
        ["RootsNeverMatch", "WrongAddress", "LoseAnswers", "RejectedUncounted", "RememberNobody"],
    ));
    let output = run(&[&["planted", "--bundles", "kept"], &some[..]].concat(), dir.path());
    let said = text(&output);
    assert!(output.status.success(), "{said}");
    let summary = format!("{0} of {0} bugs found in 3 seeds and shrunk to at most 4 acts on 5 nodes", some.len());
    assert!(said.contains(&summary), "{said}");
    let kept: Vec<_> = std::fs::read_dir(dir.path().join("kept")).unwrap().map(|file| file.unwrap().path()).collect();
    assert_eq!(kept.len(), some.len(), "one file each, and nothing else: {kept:?}");
    for mistake in some {
        let shown = SHOWN.iter().find(|shown| format!("{:?}", shown.bug) == mistake).unwrap();
        let (check, words) = (shown.check, shown.check.replace([' ', '\''], "-"));
        let names = |path: &&std::path::PathBuf| {
            let name = path.file_name().unwrap().to_str().unwrap();
            name.starts_with(shown.scenario) && name.ends_with(&format!("-{words}.json"))
        };
        let file = kept.iter().find(names).unwrap_or_else(|| panic!("a name that says {check}: {kept:?}"));
        assert!(Saved::load(file).unwrap().scenario.nodes() <= 5);
        // In another process: with the bug, it breaks the same promise; without it, none.
        let again = run(&["replay", file.to_str().unwrap(), "--plant", mistake], dir.path());
        assert!(!again.status.success() && text(&again).contains(&format!("broken: {check}: ")), "{}", text(&again));
        let sound = run(&["replay", file.to_str().unwrap()], dir.path());
        assert!(sound.status.success(), "{}", text(&sound));
    }
    let output = run(&["planted", "Nothing"], dir.path());
    assert!(text(&output).contains("there is no bug \"Nothing\" to plant"), "{}", text(&output));
}

/// From the bug to the schedule that shows it, with the commands that a user would run.
#[cfg(feature = "planted")]
#[test]
fn a_planted_mistake_gives_a_schedule_and_a_command_that_show_it_again() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["scenarios", "simultaneous", "--seeds", sized("1", "3"), "--plant", "KeepLoser", "--no-shrink"];
    let output = run(&args, dir.path());
    assert!(!output.status.success());
    let said = text(&output);
    let again = said.lines().find_map(|line| line.trim().strip_prefix("again: cargo xtask sim ")).expect(&said);
    assert!(again.ends_with("--level L1 --plant KeepLoser"), "{again}");
    let broken = said.lines().find(|line| line.contains("one live link per pair")).expect(&said);
    let bundle = dir.path().join("target/sim/simultaneous-1-L1");
    let trace = std::fs::read_to_string(bundle.join("trace.txt")).unwrap();
    assert!(trace.lines().count() > 1_000 && trace.contains("packet 0 -> 1"));
    let report = std::fs::read_to_string(bundle.join("report.txt")).unwrap();
    assert!(report.contains(broken.trim()), "{report}");

    let args: Vec<&str> = std::iter::once("scenarios").chain(again.split(' ')).collect();
    let output = run(&args, dir.path());
    assert!(!output.status.success() && text(&output).contains(broken), "{}", text(&output));
    // The schedule records the faults, not the bug: without the bug, it succeeds.
    let output = run(&["replay", bundle.join("schedule.json").to_str().unwrap()], dir.path());
    assert!(output.status.success(), "{}", text(&output));
    let output = run(&["scenarios", "--plant", "Nothing"], dir.path());
    assert!(text(&output).contains("there is no bug \"Nothing\" to plant: SkipRefutation"), "{}", text(&output));
}

/// A failing schedule is shrunk, and the result breaks the same promise.
#[cfg(feature = "planted")]
#[test]
fn a_planted_failure_is_made_smaller_and_what_is_left_fails_again() {
    use cluster_testkit::Act;
    use cluster_testkit::internal::Saved;
    use cluster_testkit::scenario::{Level, Scenario};
    use std::time::Duration;

    let s = Duration::from_secs;
    // Verdicts come two seconds early. The pause is the cause, and everything else is irrelevant.
    let scenario = Scenario::new("planted")
        .cluster(4)
        .at(s(4), Act::Metadata { node: 0, zone: "a".to_owned(), version: 1 })
        .at(s(5), Act::Pause(2))
        .at(s(6), Act::CloseLinks { node: 0, to: 1 })
        .at(s(7), Act::StepWallClock { node: 1, by_ms: 90_000 })
        .at(s(11), Act::Resume(2))
        .at(s(13), Act::Crash(3))
        .at(s(15), Act::Start { node: 3, seeds: vec![0] })
        .then_quiet(s(15));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("schedule.json");
    Saved::new(Level::L1, 1, scenario).save(&file).unwrap();
    let output = run(&["shrink", file.to_str().unwrap(), "--plant", "VerdictBeforeP"], dir.path());
    let said = text(&output);
    assert!(output.status.success(), "{said}");
    let kept = said.lines().find_map(|line| line.strip_prefix("kept as ")).expect(&said);
    assert!(kept.ends_with("planted-1-nobody-is-declared-failed-whom-a-majority-has-heard.json"), "{kept}");
    let saved = Saved::load(Path::new(kept)).unwrap();
    let left: Vec<&Act> = saved.scenario.steps.iter().map(|step| &step.act).collect();
    let others = left.iter().filter(|act| !matches!(act, Act::Start { .. } | Act::Pause(_) | Act::Resume(_)));
    assert_eq!(others.count(), 0, "the pause alone is left: {left:?}");
    assert!(saved.scenario.nodes() <= 3 && saved.scenario.until_ms < 30_000, "{said}");
    // Without the bug, it breaks nothing, so there is nothing to shrink.
    let output = run(&["shrink", kept], dir.path());
    assert!(!output.status.success() && text(&output).contains("it breaks no promise"), "{}", text(&output));
}

/// Opens the page in a real browser, if one is installed, and checks that it shows the cause.
#[cfg(feature = "planted")]
#[test]
fn the_picture_of_a_planted_failure_shows_its_cause_in_a_browser() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["scenarios", "halves", "--seed", "1", "--plant", "VerdictBeforeP", "--no-shrink"];
    assert!(!run(&args, dir.path()).status.success());
    let page = dir.path().join("target/sim/halves-1-L1/picture.html");
    assert!(page.is_file());
    outside_tools::skip_without!(CHROMIUM);
    let profile = dir.path().join("profile");
    let flags = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run"];
    let quiet = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--dump-dom"];
    let drawn = Command::new("chromium")
        .args(flags)
        .args(quiet)
        .arg(format!("--user-data-dir={}", profile.display()))
        .arg(format!("file://{}#finding=0", page.display()))
        .output();
    let dom = text(&drawn.unwrap());
    // The page describes itself in attributes of its body, which its script sets under the same names.
    let body = dom.split_once("<body").expect("a body").1.split_once('>').unwrap().0.to_owned();
    let number = |name: &str| -> usize {
        let (_, rest) = body.split_once(&format!("data-{name}=\"")).unwrap_or_else(|| panic!("no {name} in {body}"));
        rest.split_once('"').unwrap().0.parse().unwrap()
    };
    assert!(body.contains("data-ready=\"true\"") && !body.contains("data-error"), "{body}");
    assert!(number("lanes") >= 5 && number("events") > 50 && number("arrows") > 100);
    // The cut is a cause, and so is the suspicion that led to the verdict.
    assert!(number("causes") >= 2);
    let cause = |id: &str| dom.split('<').any(|tag| tag.contains(id) && tag.contains("cause"));
    assert!(cause("id=\"fault-0\""), "the cut is marked");
}
