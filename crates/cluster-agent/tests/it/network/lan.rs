//! Agents that each have an address, a cable, and a connection to one of two switches.

use std::net::Ipv4Addr;
use std::ops::Deref;
use std::process::{Command, Output};
use std::time::Instant;

use cluster_testkit::lan::Lan as Wires;
use serde_json::Value;

use crate::agent::{Agent, Site, TIMEOUT, cluster_command_by};

/// Each agent has this address to itself, in its own network.
const ADMIN: &str = "127.0.0.1:7100";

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
        let admin = [args, &["--admin", ADMIN]].concat();
        self.site.spawn_with(on(i), name, &format!("{}:7000", Self::ip(i)), &admin)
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
fn on(i: usize) -> Command {
    cluster_command_by("ip", &["netns", "exec", &format!("n{i}")])
}
