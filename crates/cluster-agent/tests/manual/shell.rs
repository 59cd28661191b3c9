//! Runs the blocks of a page in one shell, with a directory, a network and process ids of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use outside_tools::{CURL, JQ, PYTHON, SQLITE, report_missing};

use crate::page::Block;

const SECONDS_FOR_A_PAGE: &str = "120";

/// The shell is the first process of its namespace, so the kernel ends all others with it.
const UNSHARE: [&str; 8] =
    ["unshare", "--map-root-user", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// `MANUAL_PROGRAMS` names a directory to take instead of this build's.
fn programs() -> PathBuf {
    let built = || Path::new(env!("CARGO_BIN_EXE_cluster")).parent().unwrap().to_owned();
    std::env::var_os("MANUAL_PROGRAMS").map_or_else(built, PathBuf::from)
}

fn bash() -> Command {
    let path = format!("{}:{}:/usr/sbin:/sbin", programs().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", SECONDS_FOR_A_PAGE]).args(UNSHARE).arg("bash");
    command.env_clear().env("PATH", path).stdin(Stdio::null());
    command
}

/// If not, the test is reported as skipped.
pub(crate) fn can_run(blocks: &[Block]) -> bool {
    if !bash().args(["-c", "ip link set lo up && hostname myhost"]).output().is_ok_and(|done| done.status.success()) {
        report_missing("bash, `ip`, `hostname`, `timeout`, and `unshare` with user namespaces");
        return false;
    }
    let uses = |name: &str| blocks.iter().any(|block| block.script.split([' ', '\n', '(']).any(|word| word == name));
    for program in ["cluster-durable", "replicated_store", "wallet", "wallet-service"] {
        if uses(program) && !programs().join(program).exists() {
            report_missing(&format!("{program}, which `cargo xtask test` builds"));
            return false;
        }
    }
    let tools = [("curl", &CURL), ("jq", &JQ), ("python3", &PYTHON), ("sqlite3", &SQLITE)];
    !tools.iter().any(|(name, tool)| uses(name) && tool.is_missing())
}

/// What each block printed. The first block that fails ends the list, with the reason.
pub(crate) fn run(blocks: &[Block]) -> Vec<Result<String, String>> {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_str().unwrap();
    let mut script = include_str!("prelude.sh").to_owned();
    for (index, block) in blocks.iter().enumerate() {
        fs::write(format!("{dir}/{index}.sh"), &block.script).unwrap();
        script += &format!("{} '{dir}/{index}'\n", if block.fails { "run_failing_block" } else { "run_block" });
    }
    fs::write(format!("{dir}/page.sh"), script).unwrap();
    let ended = bash().arg("page.sh").current_dir(dir).env("HOME", dir).env("CLUSTER_RUNTIME_DIR", dir).output();
    let ended = ended.unwrap();

    let read = |file: String| {
        let text = String::from_utf8_lossy(&fs::read(format!("{dir}/{file}")).ok()?).replace(dir, "/tmp");
        Some(String::from_iter(text.lines().filter(|line| !reports_a_job(line)).flat_map(|line| [line, "\n"])))
    };
    let mut outcomes = Vec::from_iter((0..blocks.len()).map_while(|index| read(format!("{index}.done")).map(Ok)));
    if let Some(block) = blocks.get(outcomes.len()) {
        let why = match ended.status.code() {
            None | Some(137) => format!("the page did not end within {SECONDS_FOR_A_PAGE} s"),
            Some(code) => format!("the shell exited with {code}"),
        };
        let printed = read(format!("{}.out", outcomes.len())).unwrap_or_default();
        let said = String::from_utf8_lossy(&ended.stderr);
        outcomes.push(Err(format!("{why} in\n{}--- it printed:\n{printed}{said}", block.script)));
    }
    outcomes
}

/// Bash reports a killed job whenever it notices it, which may be in a later block.
fn reports_a_job(line: &str) -> bool {
    line.contains(".sh: line ") && line.contains(" Killed ")
}
