//! What `cluster lock` does to the processes of its command: after its own death, on signals, and in a terminal.
//! [`Agent::wait`] returns only when every process that has the command's output has ended.

use std::io::Write as _;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use outside_tools::{KilledOnDrop, skip_without};
use rustix::process::{Pid, Signal, getuid, kill_process, kill_process_group};

use super::{P, Voter, admin, started};
use crate::agent::{Agent, TIMEOUT, cluster_command_by, has, rest, within};

/// Steps that leave the process group, the session and their parent. All keep the file `witness` locked.
const ESCAPING: &str = r#"exec 9>>witness; flock --nonblock 9 || exit 99
(setsid sh -c 'echo \"daemon\"; exec sleep 20' &)
timeout 20 sh -c 'echo \"held\"; exec sleep 20'; true"#;

/// Fails if one of those steps still runs.
const SUCCESSOR: &str = "flock --nonblock witness true";

fn says(job: &mut Agent, word: &str) {
    job.until(word, |line| line == word);
}

fn escaping(voter: &Voter) -> Agent {
    let mut job = voter.lock(&[], ESCAPING);
    says(&mut job, "daemon");
    says(&mut job, "held");
    job
}

fn pid(id: u64) -> Pid {
    Pid::from_raw(id.try_into().expect("a process id")).expect("a process id")
}

#[test]
fn no_step_outlives_the_lock_whatever_signal_its_client_gets() {
    let voter = Voter::start();
    for signal in [Signal::TERM, Signal::USR1, Signal::KILL, Signal::STOP] {
        let holder = escaping(&voter);
        let successor = voter.lock(&["--timeout", "15s"], SUCCESSOR);
        kill_process_group(pid(holder.id().into()), signal).expect("the signal is sent");
        assert_eq!(successor.wait().0, Some(0), "{signal:?}");
        if signal == Signal::STOP {
            holder.until_error("`cluster lock` was suspended for too long");
        }
    }
}

#[test]
fn no_step_outlives_an_agent_that_stops_hangs_or_dies() {
    let voters = [Signal::TERM, Signal::KILL, Signal::STOP].map(|signal| (signal, Voter::start()));
    for (signal, voter) in &voters {
        let holder = escaping(voter);
        voter.agent.signal(*signal);
        holder.until_error("error: the lock job was");
        assert!(voter.is_unlocked("witness"), "{signal:?}");
        assert_eq!(holder.wait().0, Some(1));
    }
}

#[test]
fn a_watcher_that_is_stopped_goes_on_and_one_that_is_killed_takes_the_steps_along() {
    let voter = Voter::start();
    let mut holder = voter.lock(&[], &format!("echo $PPID; {ESCAPING}"));
    says(&mut holder, "held");
    kill_process(pid(holder.said[0].as_u64().expect("a number")), Signal::KILL).expect("the signal is sent");
    holder.until_error("was lost because its supervising process ended");
    assert!(voter.is_unlocked("witness"));
    assert_eq!(voter.lock(&[], "kill -STOP $PPID; exit 5").wait().0, Some(5));
}

#[test]
fn steps_may_clean_up_until_a_second_signal_or_their_time_is_over() {
    let voter = Voter::start();
    let step = r#"sh -c 'trap "sleep 0.3; echo 0; exit" TERM; (echo \"held\"; exec sleep 20) & wait'; true"#;
    let mut tidy = voter.lock(&[], step);
    says(&mut tidy, "held");
    tidy.signal(Signal::TERM);
    let (code, said, _) = tidy.wait();
    assert_eq!((code, said.last()), (Some(128 + 15), Some(&0.into())));

    let deaf = r#"trap '' TERM; echo \"held\"; sleep 20"#;
    let mut limited = voter.lock(&["--kill-after", "100ms"], deaf);
    says(&mut limited, "held");
    limited.signal(Signal::TERM);
    assert_eq!(limited.wait().0, Some(128 + 9));

    let mut unlimited = voter.lock(&[], deaf);
    says(&mut unlimited, "held");
    unlimited.signal(Signal::TERM);
    rest(P + Duration::from_millis(200));
    assert_eq!(voter.lock(&["--try"], "true").wait().0, Some(75));
    unlimited.signal(Signal::TERM);
    assert_eq!(unlimited.wait().0, Some(128 + 9));
}

#[test]
fn an_ignored_signal_stays_ignored_and_others_are_passed_on() {
    let voter = Voter::start();
    let script = r#"trap 'echo \"quit\"' QUIT; trap 'exit 6' USR2; kill -HUP $$; sleep 20 & echo \"held\"; wait; wait"#;
    let mut job = started(voter.command(&["env", "--default-signal=QUIT", "nohup"], &[], script));
    says(&mut job, "held");
    job.signal(Signal::HUP);
    job.signal(Signal::QUIT);
    says(&mut job, "quit");
    job.signal(Signal::USR2);
    assert_eq!(job.wait().0, Some(6));
}

#[test]
fn a_command_reads_its_terminal_and_gets_each_ctrl_c_once() {
    skip_without!(SCRIPT);
    let voter = Voter::start();
    let dir = voter.site.dir.path();
    let script = r#"trap 'echo int >>said' INT; trap 'echo term >>said' TERM
read -r word </dev/tty; sleep 20 & echo "$word" >>said; wait; read -r word </dev/tty; echo "$word" >>said; exit 4"#;
    // `script` provides the terminal.
    let line = r#"exec script --quiet --return --command "exec '$0' lock job -- sh -c \"\$JOB\" </dev/null" /dev/null"#;
    let mut command = cluster_command_by("env", &["--default-signal=INT", "SHELL=/bin/sh", "sh", "-c", line]);
    command.env("JOB", script).env("CLUSTER_ADMIN", admin(&voter.agent)).current_dir(dir);
    let mut terminal = KilledOnDrop(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("it starts"));
    let mut keyboard = terminal.0.stdin.take().expect("piped");
    let said = || std::fs::read_to_string(dir.join("said")).unwrap_or_default();
    for (keys, answer) in [("password\n", "password"), ("\x03", "int"), ("again\n", "again")] {
        keyboard.write_all(keys.as_bytes()).expect("typed");
        within(TIMEOUT, || has(said(), answer));
    }
    within(TIMEOUT, || terminal.0.try_wait().expect("a child").map(drop).ok_or_else(|| "it runs".to_owned()));
    assert_eq!(terminal.0.wait().expect("a child").code(), Some(4));
    assert_eq!(said(), "password\nint\nagain\n");
}

#[test]
fn a_step_of_another_user_is_killed_or_else_reported() {
    // Only root can become another user.
    if !getuid().is_root() {
        return;
    }
    let voter = Voter::start();
    let script = "exec 9>>witness; flock 9; exec setpriv --reuid 65534 sh -c 'echo $$; exec sleep 20'";
    let mut holder = voter.lock(&[], script);
    holder.until("its id", |_| true);
    holder.signal(Signal::KILL);
    assert_eq!(voter.lock(&[], SUCCESSOR).wait().0, Some(0));

    let mut powerless = started(voter.command(&["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"], &[], script));
    let survivor = powerless.until("its id", |_| true).as_u64().expect("a number");
    voter.agent.signal(Signal::KILL);
    powerless.until_error(&format!("go on without the lock: {survivor} (sleep)"));
    kill_process(pid(survivor), Signal::KILL).expect("it still runs");
}

#[test]
fn helpers_finish_under_the_lock_and_those_that_do_not_are_named() {
    let voter = Voter::start();
    // The helper goes on only when its shell is gone, and then tries the lock itself.
    let rival = format!("'{}' lock job --try --admin {} -- true", env!("CARGO_BIN_EXE_cluster"), admin(&voter.agent));
    let script = format!("(while kill -0 $$; do sleep 0.01; done; {rival}; echo $?) 2>/dev/null & exit 3");
    assert_eq!(voter.lock(&[], &script).wait(), (Some(3), vec![75.into()], String::new()));

    let (code, said, errors) = voter.lock(&["--kill-after", "200ms"], "sleep 100 & echo $!").wait();
    assert_eq!(code, Some(0));
    assert!(errors.contains("are killed") && errors.contains(&format!("{} (", said[0])), "{errors}");
}

#[test]
fn ctrl_c_stops_a_script_whether_its_step_runs_waits_or_keeps_the_lock() {
    skip_without!(SCRIPT);
    let voter = Voter::start();
    let dir = voter.site.dir.path();
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    silent.set_nonblocking(true).expect("a socket");
    let waits = format!("--admin {} -- true", silent.local_addr().expect("an address"));
    let keeps = "--hold-at-least 20s -- sh -c '(while kill -0 $$; do sleep 0.01; done; : >began) &'";
    for step in ["-- sh -c ': >began; exec sleep 20'", &waits, keeps] {
        let steps = format!("\"$1\" lock job {step}\n: >went-on\n");
        std::fs::write(dir.join("steps"), steps).expect("written");
        let line = r#"exec script --quiet --return --command "exec bash steps '$0'" /dev/null"#;
        let mut command = cluster_command_by("env", &["--default-signal=INT", "SHELL=/bin/sh", "sh", "-c", line]);
        command.env("CLUSTER_ADMIN", admin(&voter.agent)).current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut terminal = KilledOnDrop(command.spawn().expect("it starts"));
        let mut request = None;
        within(TIMEOUT, || {
            request = silent.accept().ok();
            if request.is_some() { Ok(()) } else { std::fs::remove_file(dir.join("began")).map_err(|e| e.to_string()) }
        });
        terminal.0.stdin.as_mut().expect("piped").write_all(b"\x03").expect("typed");
        within(TIMEOUT, || terminal.0.try_wait().expect("a child").map(drop).ok_or_else(|| "it runs".to_owned()));
        assert!(!dir.join("went-on").exists(), "{step}");
    }
    assert_eq!(voter.lock(&[], "exit 130").wait().0, Some(130), "a code is no signal");
}

#[test]
fn killing_a_job_reads_nothing_about_the_other_processes_of_the_machine() {
    const BYSTANDERS: u64 = 500;
    let voter = Voter::start();
    let bystander = |_| KilledOnDrop(Command::new("sleep").arg("100").spawn().expect("it starts"));
    let _bystanders = Vec::from_iter((0..BYSTANDERS).map(bystander));
    // The kernel adds the reads of a process that has ended to those of its parent.
    let counting = ["sh", "-c", r#""$0" "$@"; sed -n 's/^syscr: //p' /proc/$$/io"#];
    let (_, said, errors) =
        started(voter.command(&counting, &["--kill-after", "100ms"], "timeout 20 sleep 20 &")).wait();
    let reads = said[0].as_u64().expect("a number");
    assert!(reads < BYSTANDERS, "{reads} reads");
    assert!(errors.contains("are killed"), "{errors}");
}

#[test]
fn a_job_that_outlasts_its_agents_shutdown_is_told_so() {
    let voter = Voter::start();
    let mut deaf = voter.lock(&[], r#"trap '' TERM; echo \"held\"; sleep 20"#);
    says(&mut deaf, "held");
    voter.agent.signal(Signal::TERM);
    deaf.until_error("the command was killed: the agent is shutting down");
}
