//! Ordinary shell jobs under `cluster lock` and under `flock`: the table of `docs/operations/locks.md`. Each is a line
//! for bash, in which `$LOCK` stands for either, with the words that it prints.

use super::{Voter, admin};
use crate::agent::{cluster_command_by, text};

const ALIKE: [(&str, &str); 20] = [
    // Exit codes.
    ("for code in 0 1 75 130 255; do $LOCK sh -c \"exit $code\"; echo $?; done", "0 1 75 130 255"),
    ("for signal in HUP KILL TERM; do $LOCK sh -c \"kill -$signal \\$\\$\"; echo $?; done", "129 137 143"),
    // Input and output.
    ("seq 100000 | $LOCK cat | tail -n 1", "100000"),
    ("seq 3 | while read -r n; do $LOCK echo $n; done", "1 2 3"),
    ("$LOCK sh -c 'echo out; echo error >&2' 2>&1 >/dev/null", "error"),
    ("$LOCK yes | head -n 1; echo ${PIPESTATUS[0]}", "y 141"),
    ("$LOCK cat <(echo passed); $LOCK sh -c 'echo seven >&7' 7>&1", "passed seven"),
    // What the command inherits.
    ("$LOCK printf '<%s>' '' 'a b' -- --help", "<><a b><--><--help>"),
    ("$LOCK printf %s $'\\xff' | od -An -tx1", "ff"),
    (
        "mkdir in; cd in; umask 027; ulimit -Sn 99; A=b $LOCK sh -c 'echo $A ${PWD##*/}; umask; ulimit -n'",
        "b in 0027 99",
    ),
    ("echo 'echo plain' >script; chmod +x script; $LOCK ./script", "plain"),
    ("nohup $LOCK sh -c 'kill -HUP $$; echo alive'", "alive"),
    ("$LOCK grep -c '^SigBlk:.0*$' /proc/self/status", "1"),
    // Steps.
    ("$LOCK bash -o pipefail -c 'false | cat'; echo $?", "1"),
    ("$LOCK sh -c 'echo step & echo step & wait; echo end'", "step step end"),
    ("$LOCK bash -c 'seq 200000 | tee >(gzip >out.gz) >/dev/null'; $LOCK zcat out.gz | tail -n 1", "200000"),
    ("$LOCK bash -c 'exec > >(cat >log); seq 1000'; $LOCK tail -n 1 log", "1000"),
    ("$LOCK sh -c '(sleep 0.2; echo late >log) &'; $LOCK cat log", "late"),
    ("$LOCK timeout 0.1 sleep 100; echo $?", "124"),
    ("timeout 0.5 $LOCK sleep 100; echo $?; $LOCK echo free", "124 free"),
];

struct Difference {
    /// Its row in the manual.
    row: &'static str,
    line: &'static str,
    flock: &'static str,
    cluster: &'static str,
}

const DIFFERENCES: [Difference; 8] = [
    Difference {
        row: "The command leaves a daemon.",
        line: "$LOCK sh -c 'setsid sleep 100 & echo $! >pid'; echo $?; kill $(<pid) && echo runs",
        flock: "0 runs",
        cluster: "0",
    },
    Difference {
        row: "Only the locking process gets SIGTERM.",
        line: "mkfifo pid; $LOCK sh -c 'echo $$ >pid; exec sleep 100' & job=$(<pid); kill $!; wait $!; echo $?; kill $job && echo runs",
        flock: "143 runs",
        cluster: "143",
    },
    Difference {
        row: "Only the locking process gets SIGKILL.",
        line: "mkfifo pid; $LOCK sh -c 'echo $$ >pid; sleep 5; echo ran' & read -r <pid; kill -KILL $!; $LOCK echo free",
        flock: "ran free",
        cluster: "free",
    },
    Difference {
        row: "The job runs `kill 0`, without a terminal.",
        line: "export LOCK; setsid -w bash -c '$LOCK sh -c \"kill 0\"; echo spared'",
        flock: "",
        cluster: "spared",
    },
    Difference { row: "The command is not found.", line: "$LOCK ./absent; echo $?", flock: "69", cluster: "1" },
    Difference {
        row: "The caller has closed standard input.",
        line: "$LOCK readlink /proc/self/fd/0 <&- | grep -c /dev/null",
        flock: "0",
        cluster: "1",
    },
    Difference {
        row: "The caller ignores SIGPIPE, as a systemd service does.",
        line: "trap '' PIPE; $LOCK yes | true; echo ${PIPESTATUS[0]}",
        flock: "1",
        cluster: "141",
    },
    Difference {
        row: "The caller blocks a signal.",
        line: "env --block-signal=USR1 $LOCK grep -c '^SigBlk:.0*$' /proc/self/status",
        flock: "0",
        cluster: "1",
    },
];

/// What a line prints under `flock`, and under `cluster lock`.
fn outputs(voter: &Voter, line: &str) -> [String; 2] {
    ["flock file", "cluster lock job --"].map(|lock| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let script = format!("PATH=${{0%/*}}:$PATH LOCK='{lock}'; {line}");
        let mut shell =
            cluster_command_by("setsid", &["timeout", "60", "env", "--default-signal", "bash", "-c", &script]);
        let done = shell.env("CLUSTER_ADMIN", admin(&voter.agent)).current_dir(&dir).output().expect("it runs");
        Vec::from_iter(text(&done.stdout).split_whitespace()).join(" ")
    })
}

#[test]
fn ordinary_jobs_run_as_under_flock() {
    let voter = Voter::start();
    for (line, expected) in ALIKE {
        assert_eq!(outputs(&voter, line), [expected; 2], "{line}");
    }
}

#[test]
fn the_differences_from_flock_are_those_of_the_manual() {
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/locks.md"))
        .expect("a page");
    let voter = Voter::start();
    for Difference { row, line, flock, cluster } in DIFFERENCES {
        assert!(manual.contains(&format!("| {row} |")), "{row}");
        assert_eq!(outputs(&voter, line), [flock, cluster], "{row}");
    }
}
