//! Four shard servers of 0.9.0 and their three voters become this version and go back, one at a time. Every server
//! also calls every shard, so requests, redirects and handovers cross between the versions in both directions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cluster_testkit::internal::lan::Lan;
use outside_tools::KilledOnDrop;
use rustix::process::Signal;

use super::journal::Journal;
use super::previous;
use crate::admin::get;
use crate::agent::{Agent, Site, TIMEOUT, checked, current, within};
use crate::stored::{WEIGHTS, shard_owners};

const VOTERS: usize = 3;

struct Version {
    name: &'static str,
    agent: PathBuf,
    server: PathBuf,
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn shard_servers_and_their_voters_roll_forward_and_back_under_load() {
    let _loopback = Lan::new(0);
    let old = Version { name: "old", agent: previous(), server: previous().with_file_name("shard_server") };
    let new = Version { name: "new", agent: current(), server: current().with_file_name("examples/shard_server") };
    let mut fleet = Fleet::start(&old);
    let mut failed = 0;
    for (from, to) in [(&old, &new), (&new, &old)] {
        for i in 0..WEIGHTS.len() {
            fleet.replace_server(i, to);
            if i == 1 {
                // Both versions survive it, among the servers and among the voters.
                failed += fleet.kill_server(WEIGHTS.len() - 1, from);
            }
            if i < VOTERS {
                fleet.replace_voter(i, to);
            }
        }
    }
    let forward = fleet.handovers(&old, &new);
    let back = fleet.handovers(&new, &old);
    assert!(forward > 0 && back > 0, "state was passed {forward} times to this version, and {back} times back");
    let handled: usize = fleet.journals.iter().map(|journal| journal.handled.len()).sum();
    checked(
        VOTERS + WEIGHTS.len(),
        &format!(
            "{handled} requests, each handled once by the only owner; none failed in 14 restarts, {failed} in 2 kills; \
             {forward} handovers to this version and {back} back"
        ),
    );
}

struct Fleet {
    servers: BTreeMap<usize, KilledOnDrop>,
    voters: BTreeMap<usize, Agent>,
    journals: Vec<Journal>,
    /// The owner of each shard while all servers run. Versions that disagreed would pass shards to and fro.
    owners: Vec<String>,
    site: Site,
}

impl Fleet {
    fn start(version: &Version) -> Self {
        let site = Site::of(&version.agent, "prod");
        let owners = shard_owners();
        let journals = (0..owners.len()).map(|shard| Journal::create(site.dir.path(), shard)).collect();
        let mut fleet = Self { servers: BTreeMap::new(), voters: BTreeMap::new(), journals, owners, site };
        for i in 0..VOTERS {
            fleet.start_voter(i, version);
        }
        fleet.await_voters();
        for i in 0..WEIGHTS.len() {
            fleet.start_server(i, version);
        }
        fleet.await_answers_without_failures("the start");
        fleet
    }

    fn start_voter(&mut self, i: usize, version: &Version) {
        let name = format!("v{}", i + 1);
        let state = format!("--state={}/{name}.json", self.site.dir.path().display());
        let args = ["--roster=v1,v2,v3", "--admin=127.0.0.1:0", "--join", &voter_addr(0), &state];
        self.site.program.clone_from(&version.agent);
        self.voters.insert(i, self.site.spawn(&name, &voter_addr(i), &args).ready());
    }

    /// A voter is ready once it votes.
    fn await_voters(&self) {
        for voter in self.voters.values() {
            within(TIMEOUT, || match get(voter.admin.as_deref().expect("an admin address"), "/readyz") {
                (200, _) => Ok(()),
                (_, health) => Err(health),
            });
        }
    }

    fn replace_voter(&mut self, i: usize, version: &Version) {
        let voter = self.voters.remove(&i).expect("it runs");
        let step = format!("the restart of {} as {}", voter.name, version.name);
        voter.signal(Signal::TERM);
        assert_eq!(voter.wait().0, Some(0));
        self.start_voter(i, version);
        self.await_voters();
        self.await_answers_without_failures(&step);
    }

    fn start_server(&mut self, i: usize, version: &Version) {
        let mut command = Command::new(&version.server);
        command.args([&server_name(i), version.name, &WEIGHTS[i].to_string(), &self.owners.len().to_string()]);
        command.arg(self.site.dir.path()).arg(voter_addr(0)).stdin(Stdio::piped());
        let server = command.spawn().unwrap_or_else(|error| panic!("{}: {error}", version.server.display()));
        self.servers.insert(i, KilledOnDrop(server));
    }

    fn replace_server(&mut self, i: usize, version: &Version) {
        let name = server_name(i);
        let mut server = self.servers.remove(&i).expect("it runs");
        drop(server.0.stdin.take());
        within(TIMEOUT, || match server.0.try_wait().expect("it can be waited for") {
            Some(status) if status.success() => Ok(()),
            status => Err(format!("{name} has not shut down: {status:?}")),
        });
        self.await_answers_without_failures(&format!("the shutdown of {name}"));
        self.start_server(i, version);
        self.await_answers_without_failures(&format!("the start of {name} as {}", version.name));
    }

    /// Starts it again once the others serve its shards. Returns how many requests have failed.
    fn kill_server(&mut self, i: usize, version: &Version) -> usize {
        let step = format!("the kill of {} ({})", server_name(i), version.name);
        self.servers.remove(&i);
        let failed = self.await_answers(&step).len();
        self.start_server(i, version);
        self.await_answers_without_failures(&format!("the return from {step}"));
        failed
    }

    fn await_answers_without_failures(&mut self, step: &str) {
        let failures = self.await_answers(step);
        assert!(failures.is_empty(), "requests failed in {step}: {failures:#?}");
    }

    /// Waits until every server has a new answer from every shard. Returns the failures since the last call.
    fn await_answers(&mut self, step: &str) -> Vec<String> {
        for journal in &mut self.journals {
            journal.catch_up();
            journal.answered_by.clear();
        }
        let running = Vec::from_iter(self.servers.keys().copied().map(server_name));
        within(TIMEOUT, || {
            for (shard, journal) in self.journals.iter_mut().enumerate() {
                journal.catch_up();
                let Journal { answered_by, failures, .. } = journal;
                let owners = if running.len() == WEIGHTS.len() { &self.owners[shard..=shard] } else { &running };
                if !running.iter().all(|caller| answered_by.get(caller).is_some_and(|by| owners.contains(by))) {
                    return Err(format!(
                        "after {step}, one of {owners:?} should answer all callers of shard {shard}, but the answers \
                         are {answered_by:?}, and the last failure is {:?}",
                        failures.last()
                    ));
                }
            }
            Ok(())
        });
        self.journals.iter_mut().flat_map(|journal| journal.failures.drain(..)).collect()
    }

    fn handovers(&self, from: &Version, to: &Version) -> usize {
        let all = self.journals.iter().flat_map(|journal| &journal.handovers);
        all.filter(|versions| **versions == [from.name, to.name]).count()
    }
}

fn server_name(i: usize) -> String {
    format!("s{}", i + 1)
}

/// The test has a network of its own, so the port is free.
fn voter_addr(i: usize) -> String {
    format!("127.0.0.1:{}", 7001 + i)
}
