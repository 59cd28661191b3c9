//! Agents that each have an address, a cable, and a connection to one of two switches.

use std::net::Ipv4Addr;
use std::ops::Deref;
use std::process::{Command, Output};
use std::time::Instant;

use cluster_testkit::internal::lan::{Lan as Wires, run};
use serde_json::Value;

use crate::agent::{Agent, Site, TIMEOUT, cluster_command_by, has, text, within};

/// Each agent has this address to itself, in its own network.
pub(super) const ADMIN: &str = "127.0.0.1:7100";

/// [`Wires`] with agents at their places.
pub(super) struct Lan {
    wires: Wires,
    site: Site,
}

impl Deref for Lan {
    type Target = Wires;

    fn deref(&self) -> &Wires {
        &self.wires
    }
}

impl Lan {
    /// Creates `size` places, all on one switch.
    pub(super) fn new(size: usize) -> Self {
        Self { wires: Wires::new(size), site: Site::new("prod") }
    }

    /// Adds a place and returns its number.
    pub(super) fn add(&mut self) -> usize {
        self.wires.add()
    }

    /// The address of a place.
    pub(super) fn ip(i: usize) -> Ipv4Addr {
        Wires::ip(i)
    }

    /// Starts an agent at a place.
    pub(super) fn spawn(&self, i: usize, name: &str, args: &[&str]) -> Agent {
        self.spawn_at(i, name, &format!("{}:7000", Self::ip(i)), &[args, &["--admin", ADMIN]].concat())
    }

    /// The same at any of the place's addresses, and without an admin address.
    pub(super) fn spawn_at(&self, i: usize, name: &str, bind: &str, args: &[&str]) -> Agent {
        self.site.spawn_with(on(i), name, bind, args)
    }

    /// What `cluster health` says at a place.
    pub(super) fn health(&self, i: usize) -> String {
        text(&self.ask(i, &["health"]).stdout)
    }

    /// Waits until the agent at a place holds so many lifelines that would prove a crash.
    pub(super) fn until_lifelines(&self, i: usize, count: usize) {
        within(TIMEOUT, || has(text(&self.ask(i, &["health", "--json"]).stdout), &format!("\"lifelines\":{count},")));
    }

    /// Starts an agent at each place. All join through the first, and this waits for the links between them.
    pub(super) fn cluster(&self) -> Vec<Agent> {
        let seed = format!("{}:7000", Self::ip(1));
        let mut agents: Vec<Agent> = Vec::new();
        for i in 1..=self.size() {
            let join: &[&str] = if i == 1 { &[] } else { &["--join", &seed] };
            agents.push(self.spawn(i, &format!("n{i}"), join));
        }
        let mut agents: Vec<Agent> = agents.into_iter().map(Agent::ready).collect();
        let names: Vec<String> = agents.iter().map(|agent| agent.name.clone()).collect();
        for agent in &mut agents {
            let own = agent.name.clone();
            for other in names.iter().filter(|name| **name != own) {
                agent.until_event("joined", other);
                // With up to eleven members, each one observes all others.
                if names.len() <= 11 {
                    agent.until_event("link_up", other);
                }
            }
        }
        agents
    }

    /// Runs a command of the `cluster` binary against the agent at a place.
    pub(super) fn ask(&self, i: usize, args: &[&str]) -> Output {
        on(i).args(args).args(["--admin", ADMIN]).output().expect("it runs")
    }

    /// Waits until the agents at the first `alive` places all list `alive` members as alive.
    pub(super) fn agree(&self, alive: usize) {
        let deadline = Instant::now() + TIMEOUT;
        for i in 1..=alive {
            loop {
                let listed = self.ask(i, &["members", "--json"]);
                let members: Vec<Value> = serde_json::from_slice(&listed.stdout).unwrap_or_default();
                if members.iter().filter(|member| member["state"] == "alive").count() == alive {
                    break;
                }
                assert!(Instant::now() < deadline, "n{i} never saw {alive} alive: {members:#?}");
            }
        }
    }
}

/// A command that runs at a place.
pub(super) fn on(i: usize) -> Command {
    cluster_command_by("ip", &["netns", "exec", &format!("n{i}")])
}

/// Runs a line of the shell at a place, or with 0 on the switch, and returns its output.
pub(super) fn shell(i: usize, line: &str) -> String {
    let mut command = if i == 0 { Command::new("env") } else { Wires::on(i) };
    let done = command.args(["sh", "-ec", line]).output().expect("it runs");
    assert!(done.status.success(), "`{line}`: {}", text(&done.stderr));
    text(&done.stdout)
}

/// Whether addresses can be translated here. If not, the table of the stage says so.
pub(super) fn can_translate() -> bool {
    let probe =
        "add table ip probe; add chain ip probe p { type nat hook prerouting priority 0; }; delete table ip probe";
    let works = Wires::on(1).args(["nft", probe]).output().is_ok_and(|done| done.status.success());
    if !works {
        crate::agent::checked(0, "skipped: address translation needs `nft` (nftables), and NAT in the kernel");
    }
    works
}

/// The hosts file of all places.
pub(super) struct Hosts(tempfile::NamedTempFile);

impl Hosts {
    /// One in which `db.internal` is this place.
    pub(super) fn with_db_at(i: usize) -> Self {
        let hosts = Self(tempfile::NamedTempFile::new().expect("a temporary file"));
        hosts.move_db_to(i);
        run(&format!("mount --bind {} /etc/hosts", hosts.0.path().display()));
        hosts
    }

    pub(super) fn move_db_to(&self, i: usize) {
        std::fs::write(self.0.path(), format!("{} db.internal\n", Lan::ip(i))).expect("written");
    }
}
