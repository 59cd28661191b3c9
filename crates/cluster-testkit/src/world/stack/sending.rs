//! What the nodes of a stack world can be made to send to each other.

use super::game::{Game, give_back};
use super::load::Loader;
use super::transfer::Transfer;
use super::{StackWorld, traffic};
use crate::bounds::BURST_MAX;
use crate::scenario::Load;

impl StackWorld {
    /// Sends `bytes` bytes from one node to another on a user stream.
    pub fn transfer(&mut self, from: usize, to: usize, bytes: u64) {
        self.note(&format!("transfer {bytes} B {from} -> {to}"));
        if let Some((process, cluster)) = self.started(from) {
            let transfer = Transfer { from, to, begun: self.origin_elapsed() };
            let (cluster, to) = (cluster.clone(), self.hosts[to].name.clone());
            process.application.spawn_here(self.transfers.clone().run(transfer, cluster, to, bytes));
        }
    }

    /// Sends `messages` messages from one node to another at once. The ledger records their outcomes.
    ///
    /// # Panics
    /// If `messages` is over ten million.
    pub fn burst(&mut self, from: usize, to: usize, messages: u64) {
        assert!(messages <= BURST_MAX, "a burst of {messages} messages: the limit is {BURST_MAX}");
        self.note(&format!("burst of {messages} {from} -> {to}"));
        if let Some((process, cluster)) = self.started(from).filter(|_| !self.hosts[from].stopping) {
            let (to, run) = (self.hosts[to].name.clone(), (from, self.hosts[from].boots));
            let burst = traffic::burst(cluster.clone(), to, self.ledger.clone(), run, messages);
            process.workload.spawn_here(burst);
        }
    }

    /// Makes two nodes play `rounds` rounds of ping-pong over their peers.
    pub fn ping_pong(&mut self, from: usize, to: usize, rounds: u64) {
        self.note(&format!("ping-pong {from} - {to}, {rounds} rounds"));
        let names = [from, to].map(|i| self.hosts[i].name.clone());
        if let (Some((server, serving)), Some((returner, returning))) = (self.started(from), self.started(to)) {
            let [of_server, of_returner] = names;
            let game = Game { from, to, rounds };
            let counts = |i: usize| (self.ledger.counts.clone(), (i, self.hosts[i].boots));
            let play = self.games.clone().play(game, serving.clone(), of_returner, counts(from));
            server.application.spawn_here(play);
            let give_back = give_back(returning.clone(), (from, of_server), counts(to));
            returner.application.spawn_here(give_back);
        }
    }

    /// Begins `count` items of a load at once. The ledger records their outcomes.
    pub(super) fn saturate(&self, (from, to): (usize, usize), load: Load, count: u64, bytes: usize) {
        self.note(&format!("{count} {load:?} of {bytes} B {from} -> {to}"));
        let Some((process, cluster)) = self.started(from).filter(|_| !self.hosts[from].stopping) else { return };
        let (to, run) = (self.hosts[to].name.clone(), (from, self.hosts[from].boots));
        let loader = Loader { cluster: cluster.clone(), to, ledger: self.ledger.clone(), run };
        for n in 0..count {
            let len = if n % 3 == 2 { bytes >> (n % 16) } else { bytes };
            process.workload.spawn_here(loader.clone().one(load, len));
        }
    }
}
