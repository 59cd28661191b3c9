//! The recipes of `docs/operations/locks.md`.

use std::path::Path;
use std::process::Command;

use outside_tools::skip_without;
use rustix::process::Signal;

use super::{VOTERS, admin, started};
use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, has, text, within};

/// Works and checks until the file `hang` is there, and then hangs until it is gone.
const PYTHON: &str = r#"
import gc, os, time
from cluster_lock import hold
with hold("admin", "job") as lock:
    gc.collect()
    print(lock.token, flush=True)
    while not os.path.exists("hang"):
        lock.check()
        time.sleep(0.05)
    while os.path.exists("hang"):
        time.sleep(0.05)
"#;

const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/recipes");
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs");

#[test]
fn a_python_program_shares_its_lock_with_threads_and_child_processes() {
    skip_without!(PYTHON);
    let site = Site::new("demo");
    let socket = format!("{}/admin", site.dir.path().display());
    let _agent = site.agent("n1", &["--profile", "local", "--roster", "n1", "--admin", &socket]);
    let mut command = Command::new("python3");
    command.args(["-B", &format!("{PROGRAMS}/shared_lock.py")]).env("PYTHONPATH", RECIPES).current_dir(site.dir.path());
    let (code, _, errors) = started(command).wait();
    assert_eq!(code, Some(0), "{errors}");
}

#[test]
fn a_python_program_keeps_its_lock_or_learns_that_it_is_lost() {
    skip_without!(PYTHON);
    let site = Site::new("demo");
    let dir = site.dir.path();
    let socket = format!("{}/admin", dir.display());
    let agent = site.agent("n1", &["--profile", "local", "--roster", "n1", "--admin", &socket]);
    let holder = || {
        let mut command = Command::new("python3");
        command.args(["-B", "-c", PYTHON]).current_dir(dir);
        command.env("PYTHONPATH", RECIPES);
        let mut holder = started(command);
        holder.until("its token", |line| line.is_u64());
        holder
    };
    let rival = |timeout| {
        cluster(&["lock", "job", "--admin", &socket, "-E75", "--timeout", timeout, "--", "true"]).status.code()
    };
    let first = holder();
    assert_eq!(rival("2500ms"), Some(75), "it holds for longer than one lease");
    std::fs::write(dir.join("hang"), "").expect("written");
    assert_eq!(rival("20s"), Some(0));
    std::fs::remove_file(dir.join("hang")).expect("removed");
    first.until_error("LockError: job is lost");

    let second = holder();
    agent.signal(Signal::KILL);
    second.until_error("LockError: job is lost");
}

#[test]
fn a_cron_job_whose_agent_restarts_warns_and_keeps_the_rest_of_its_time() {
    let voter = super::Voter::start();
    let socket = format!("{}/admin", voter.site.dir.path().display());
    let start = || voter.site.agent("member", &["--profile", "local", "--admin", &socket, "--join", &voter.agent.bind]);
    let member = start();
    let mut command = cluster_command();
    command.args(["lock", "job", "--admin", &socket, "--hold-at-least", "100s", "--", "sh", "-c", "echo $$"]);
    let mut cron = started(command);
    let job = format!("/proc/{}", cron.until("its id", |_| true));
    crate::saved::eventually("the job has ended", || !Path::new(&job).exists());
    member.signal(Signal::TERM);
    member.wait();
    cron.until_error("another machine may repeat the job");

    let _restarted = start();
    within(TIMEOUT, || has(text(&cluster(&["leaders", "--admin", &socket]).stdout), "job is led by member"));
    assert_eq!(voter.lock(&["--try"], "true").wait().0, Some(75));
    cron.signal(Signal::TERM);
    let (code, said, _) = cron.wait();
    assert_eq!((code, said.len()), (Some(0), 1));
}

#[test]
fn a_cron_job_on_every_machine_runs_once() {
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/locks.md"))
        .expect("a page");
    let line = manual.lines().find_map(|line| line.split_once("* root cluster ")).expect("a line of a crontab").1;
    let flags = line.split_once(" -- ").expect("a command").0;
    let site = Site::new("demo");
    let agents = site.cluster(3, &VOTERS);
    for agent in &agents {
        within(TIMEOUT, || {
            has(text(&cluster(&["health", "--json", "--admin", admin(agent)]).stdout), r#""problems":[]"#)
        });
    }
    let cron = |agent: &Agent| {
        let mut command = cluster_command();
        command.args(flags.split(' ')).args(["--", "echo", "1"]).env("CLUSTER_ADMIN", admin(agent));
        started(command)
    };
    let skipped = (Some(0), Vec::new(), String::new());
    for _hour in 0..5 {
        let mut jobs = Vec::from_iter(agents.iter().map(cron));
        within(TIMEOUT, || jobs.iter_mut().find_map(|job| job.catch_up().first().map(drop)).ok_or("no job ran".into()));
        let winner = jobs.remove(jobs.iter().position(|job| !job.said.is_empty()).expect("one ran"));
        jobs.into_iter().for_each(|job| assert_eq!(job.wait(), skipped));
        // Clocks that are late.
        agents.iter().for_each(|agent| assert_eq!(cron(agent).wait(), skipped));
        winner.signal(Signal::TERM);
        assert_eq!(winner.wait().0, Some(0));
        for agent in &agents {
            within(TIMEOUT, || has(crate::admin::get(admin(agent), "/leaders").1, r#""leaders":[]"#));
        }
    }
}

#[test]
fn the_manuals_plain_requests_hold_a_lock() {
    skip_without!(CURL, JQ);
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/locks.md"))
        .expect("a page");
    let script = manual.split("```").find(|block| block.contains("post acquire")).expect("a script");
    let site = Site::new("demo");
    let socket = format!("{}/admin", site.dir.path().display());
    let _agent = site.agent("n1", &["--profile", "local", "--roster", "n1", "--admin", &socket]);
    let mut command = Command::new("timeout");
    command.args(["30", "sh", "-ec", script.trim_start_matches("sh")]).env("CLUSTER_ADMIN", &socket);
    let done = command.output().expect("it runs");
    assert!(text(&done.stdout).ends_with(r#""stopping":null}{"released":true}"#), "{done:?}");
}
