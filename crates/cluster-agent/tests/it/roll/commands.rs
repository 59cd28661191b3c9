//! The commands of each version ask the agents of both, at the admin socket and with `--remote`.

use std::path::Path;

use cluster_testkit::internal::lan::Lan;

use super::previous;
use crate::agent::{Agent, Site, TIMEOUT, checked, command_of, current, has, text, within};
use crate::shards::Server;

/// Each command, and some words that it prints. `OTHER` is the agent that is not asked.
const COMMANDS: [(&str, &str); 15] = [
    ("members", "OTHER"),
    ("health", "[joining]"),
    ("top --once", "OTHER"),
    ("explain OTHER", "is alive"),
    ("request OTHER hello", "hello\n"),
    ("request --all hello", "OTHER: hello"),
    ("send OTHER hello", "delivered to OTHER"),
    ("doctor --pairs", "2 of 3 agents"),
    ("doctor --json", r#""kind":"joining""#),
    ("meta rack=r1", "rack=r1"),
    ("kv get name --node OTHER", "OTHER\n"),
    ("leaders", "roster: new,old"),
    ("roster --wait 20s", "new,old is in force, and all its voters vote"),
    ("shards orders", "app: 1-7"),
    ("owner user-7 --count 3", "OTHER"),
];

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn commands_of_either_version_ask_agents_of_either() {
    let _loopback = Lan::new(0);
    let mut site = Site::of(&previous(), "prod");
    run(&site, &previous(), "pki issue pki --client ops");
    let old = start(&site, "old", &[]);
    site.program = current();
    let new = start(&site, "new", &["--join", &old.bind]);
    let _server = Server::start(&site, "app", &old);
    for program in [previous(), current()] {
        for (own, other) in [(&old, &new), (&new, &old)] {
            let local = format!("--admin ./{}", own.name);
            let remote = format!("--remote {} --pki pki --as ops", own.bind);
            for place in [&local, &remote] {
                for (command, words) in COMMANDS {
                    let line = format!("{} {place}", command.replace("OTHER", &other.name));
                    let words = words.replace("OTHER", &other.name);
                    let asked = || has(run(&site, &program, &line), &words);
                    within(TIMEOUT, || asked().map_err(|why| format!("{} {line}: {why}", program.display())));
                }
            }
            let job = format!("lock job --timeout 20s {local} -- printenv CLUSTER_LOCK_NAME");
            assert_eq!(run(&site, &program, &job), "job\n", "{} {job}", program.display());
        }
    }
    checked(3, "commands of either version ask either agent, locally and with --remote, and it reaches the other");
}

/// It expects more members than there are, so that it has a problem to report.
fn start(site: &Site, name: &str, seed: &[&str]) -> Agent {
    let socket = format!("--admin={}/{name}", site.dir.path().display());
    let agent = site.agent(name, &[&[&socket, "--operator=ops", "--roster=old,new", "--expect=9"], seed].concat());
    assert_eq!(run(site, &site.program, &format!("kv set name={name} --admin ./{name}")), "");
    agent
}

/// Returns both outputs.
fn run(site: &Site, program: &Path, line: &str) -> String {
    let done = command_of(program).args(line.split(' ')).current_dir(site.dir.path()).output().expect("it runs");
    text(&done.stdout) + &text(&done.stderr)
}
