//! A driver that has only the duties on the page of `Swim` heals partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_gossip::{Output, Swim, SwimConfig};
use cluster_types::{Instant, Metadata, NodeId, Seed};

use crate::hand::{BOOT_MS, alive, ms, node};

#[test]
fn a_partition_heals_only_if_the_driver_dials_lost_members() {
    for (names, cut) in [("abcde", 2), ("ab", 1), ("abcdef", 3), ("abcdefghijklmn", 4)] {
        let (mut net, all) = (Network::joined(names, &SwimConfig::lan(), BOOT_MS), names.len());
        net.cut_off = net.cores.keys().take(cut).cloned().collect();
        net.run(ms(60_000));

        net.cut_off.clear();
        net.forgets_lost = true;
        net.run(ms(60_000));
        assert_eq!(net.cluster_sizes(), [vec![cut; cut], vec![all - cut; all - cut]].concat());

        net.forgets_lost = false;
        net.run(ms(5_000));
        assert_eq!(net.cluster_sizes(), vec![all; all]);
    }
}

#[derive(Default)]
pub(crate) struct Network {
    cores: BTreeMap<NodeId, Swim>,
    /// These nodes reach only each other.
    pub(crate) cut_off: Vec<NodeId>,
    pub(crate) now: Instant,
    /// Whether the driver neglects its duty to dial the lost members.
    forgets_lost: bool,
}

impl Network {
    /// Nodes with these letters as names, five seconds after they have begun to join through `a`.
    pub(crate) fn joined(names: &str, config: &SwimConfig, origin_unix_ms: u64) -> Self {
        let (mut net, cluster) = (Self::default(), "test".parse().unwrap());
        for name in names.chars().map(String::from) {
            let (own, seed) = (alive(&name), Seed::new(1).derive(&name, 0));
            let swim = Swim::new(config.clone(), &cluster, own, Metadata::default(), origin_unix_ms, seed, net.now);
            net.cores.insert(node(&name), swim);
            if name != "a" {
                net.dial(&node(&name), &node("a"));
                net.core(&node(&name)).join(&node("a"));
            }
        }
        net.run(ms(5_000));
        net
    }

    pub(crate) fn run(&mut self, span: Duration) {
        let nodes: Vec<NodeId> = self.cores.keys().cloned().collect();
        let (until, mut dial_at) = (self.now + span, self.now);
        while self.now < until {
            if dial_at <= self.now {
                dial_at += Duration::from_secs(1);
                for node in &nodes {
                    let lost = if self.forgets_lost { Vec::new() } else { self.cores[node].lost_members() };
                    for (to, _addr) in [self.cores[node].wanted_links(), lost].concat() {
                        self.dial(node, &to);
                    }
                }
            }
            for swim in self.cores.values_mut().filter(|swim| swim.next_deadline() <= self.now) {
                swim.handle_timeout(self.now);
            }
            while let Some((node, output)) = nodes.iter().find_map(|n| Some((n, self.core(n).poll_output()?))) {
                self.carry_out(node, output);
            }
            self.now = self.cores.values().map(Swim::next_deadline).fold(dial_at, Instant::min).max(self.now);
        }
    }

    fn carry_out(&mut self, from: &NodeId, output: Output) {
        let (now, sender) = (self.now, self.cores[from].as_peer());
        let delivers = |to| self.cores[from].is_linked(to) && self.reaches(from, to);
        match output {
            Output::Datagram { ref to, bytes } if delivers(to) => self.core(to).handle_datagram(now, from, &bytes),
            Output::Request { ref to, token, kind, body } => {
                let answer = if delivers(to) { self.core(to).handle_request(now, &sender, kind, &body) } else { None };
                self.core(from).handle_answer(now, token, answer.ok_or_else(|| "no answer".to_owned()));
            }
            Output::Dial { node, .. } => self.dial(from, &node),
            Output::Disconnect { node } => {
                let life = self.cores[&node].own().life;
                self.core(from).handle_link_down(now, &node, life);
                self.core(&node).handle_link_down(now, from, sender.life);
            }
            _ => {}
        }
    }

    fn dial(&mut self, from: &NodeId, to: &NodeId) {
        let (now, caller, callee) = (self.now, self.cores[from].as_peer(), self.cores[to].as_peer());
        if !self.reaches(from, to) {
            self.core(from).handle_unreachable(now, to);
        } else if !self.cores[from].is_linked(to) {
            self.core(from).handle_link_up(now, callee);
            self.core(to).handle_link_up(now, caller);
        }
    }

    fn reaches(&self, from: &NodeId, to: &NodeId) -> bool {
        self.cut_off.contains(from) == self.cut_off.contains(to)
    }

    pub(crate) fn core(&mut self, node: &NodeId) -> &mut Swim {
        self.cores.get_mut(node).expect("a node of this network")
    }

    pub(crate) fn cluster_sizes(&self) -> Vec<usize> {
        self.cores.values().map(|swim| 1 + swim.live_others()).collect()
    }
}
