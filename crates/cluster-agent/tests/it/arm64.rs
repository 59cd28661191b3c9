//! Agents for ARM64 Linux, under qemu-user, in a cluster with native ones. `cargo xtask release arm64` builds them.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, command_of_by, has, text, within};

/// A majority needs both kinds once `native-2` is killed.
const VOTERS: &str = "native-1,native-2,arm-1";

fn emulated_command() -> Command {
    let agent = std::env::var_os("ARM64_AGENT").expect("run this through `cargo xtask release arm64`");
    // The emulator refuses a program for any other processor.
    command_of_by(Path::new(&agent), "qemu-aarch64", &[])
}

/// What a command prints, or its error.
fn run(agent: &Agent, args: &[&str]) -> Result<String, String> {
    let output = cluster(&[args, &["--admin", admin_of(agent)]].concat());
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn admin_of(agent: &Agent) -> &str {
    agent.admin.as_deref().expect("an admin address")
}

fn token_of_a_lock(agent: &Agent) -> u64 {
    let job = ["printenv", "CLUSTER_LOCK_TOKEN"];
    let output = cluster(&[&["lock", "job", "--timeout", "30s", "--admin", admin_of(agent), "--"], &job[..]].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).trim().parse().expect("a fencing token")
}

#[test]
#[ignore = "needs an agent for ARM64: cargo xtask release arm64"]
fn emulated_and_native_agents_form_one_cluster() {
    let site = Site::new("prod");
    let start = |command, name: &str, seed: Option<&Agent>| {
        let state = site.dir.path().join(format!("{name}.json"));
        let mut args = vec!["--admin", "127.0.0.1:0", "--roster", VOTERS, "--state", state.to_str().expect("a path")];
        args.extend(seed.iter().flat_map(|seed| ["--join", &seed.bind]));
        site.spawn_with(command, name, "127.0.0.1:0", &args).ready()
    };
    let mut native = start(cluster_command(), "native-1", None);
    let mut arm = start(emulated_command(), "arm-1", Some(&native));
    let victims = [start(cluster_command(), "native-2", Some(&arm)), start(emulated_command(), "arm-2", Some(&arm))];
    for (agent, other) in [(&mut native, "arm-1"), (&mut arm, "native-1")] {
        for name in [other, "native-2", "arm-2"] {
            agent.until_event("joined", name);
        }
    }

    for (from, to) in [(&native, &arm), (&arm, &native)] {
        assert_eq!(run(from, &["request", &to.name, "hello"]).as_deref(), Ok("hello\n"));
        run(from, &["kv", "set", &format!("writer={}", from.name)]).expect("the key is set");
        within(TIMEOUT, || has(run(to, &["kv", "get", "writer", "--node", &from.name])?, &from.name));
    }

    let first_token = token_of_a_lock(&arm);
    for victim in victims {
        victim.signal(Signal::KILL);
        native.until_event("failed", &victim.name);
        arm.until_event("failed", &victim.name);
    }
    assert!(token_of_a_lock(&native) > first_token);

    arm.signal(Signal::TERM);
    native.until_event("left", "arm-1");
    assert_eq!(arm.wait().0, Some(0));
}
