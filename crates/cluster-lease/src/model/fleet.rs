//! Six real leases with latency, disks that take time, wall clocks and an operator, and a judge of their terms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId, Seed};

use super::roster;
use super::world::{index_of, name_of};
use crate::{Era, Held, Lease, LeaseConfig, Name, Packet, Part, Record, Recovery, RecoveryError, Roster};

pub(super) const P: Duration = Duration::from_millis(6_400);
pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const NODES: usize = 6;

pub(super) fn nodes(names: &str) -> impl Iterator<Item = usize> + Clone {
    names.bytes().map(|name| usize::from(name - b'a'))
}

/// A state file of a history that 0.3.0 began, which has no identity.
pub(super) fn record_without_identity(voters: &str) -> Record {
    Record { era: Some(Era { number: 1, roster: roster(voters), longest: P }), ..Record::default() }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Machine {
    pub(super) lease: Option<Lease>,
    pub(super) flags: Option<Roster>,
    pub(super) term: Duration,
    pub(super) names: Vec<Name>,
    pub(super) disk: Record,
    /// All that the disk has held.
    pub(super) backups: Vec<Record>,
    pub(super) is_disk_full: bool,
    pub(super) is_paused: bool,
    pub(super) clock_ahead: Duration,
    pub(super) life: Option<Life>,
    starts: u32,
    writing: Option<(Instant, Record)>,
    inbox: BTreeMap<(Instant, u64), (usize, Packet)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Fleet {
    pub(super) now: Instant,
    pub(super) machines: [Machine; NODES],
    /// Senders and receivers between which all is lost.
    pub(super) cuts: BTreeSet<(usize, usize)>,
    /// Senders and receivers between which all waits, even across a restart, and what has been sent.
    pub(super) jams: BTreeMap<(usize, usize), Vec<Packet>>,
    /// A message takes between half of this and all of it.
    pub(super) latency: Duration,
    pub(super) loss_percent: u64,
    pub(super) sent: u64,
    /// The node and the token of every term of each name.
    pub(super) terms: BTreeMap<Name, Vec<(usize, u64)>>,
    pub(super) had_two_leaders: bool,
    pub(super) had_falling_token: bool,
}

impl Fleet {
    /// These voters have formed a cluster, in which no name is wanted yet.
    pub(super) fn formed(voters: &str, prepare: impl FnOnce(&mut Self)) -> Self {
        let mut fleet = Self { now: Instant::START, latency: 2 * MS, ..Self::default() };
        fleet.machines.iter_mut().for_each(|machine| machine.term = P);
        prepare(&mut fleet);
        nodes(voters).for_each(|i| fleet.start_with(i, voters));
        fleet.run(2 * P);
        fleet
    }

    pub(super) fn wall_clock(&self, i: usize) -> Duration {
        Duration::from_secs(1_000_000) + self.now.since_start() + self.machines[i].clock_ahead
    }

    pub(super) fn start_with(&mut self, i: usize, voters: &str) {
        self.machines[i].flags = Some(roster(voters));
        self.start(i);
    }

    pub(super) fn start(&mut self, i: usize) {
        self.kill(i);
        let boot_ms = self.wall_clock(i).as_millis().try_into().unwrap();
        let machine = &mut self.machines[i];
        machine.starts += 1;
        let config = LeaseConfig::new(machine.term);
        let life = Life::new(boot_ms, machine.starts);
        let mut lease = Lease::new(name_of(i), life, config, machine.disk.clone(), self.now);
        machine.flags.iter().for_each(|roster| lease.set_roster(roster.clone()));
        machine.names.iter().for_each(|name| lease.campaign(name.clone(), false));
        lease.become_client();
        machine.life = Some(life);
        machine.lease = Some(lease);
    }

    pub(super) fn kill(&mut self, i: usize) {
        let machine = &mut self.machines[i];
        machine.lease = None;
        machine.writing = None;
        machine.is_paused = false;
        machine.inbox.clear();
    }

    pub(super) fn lease(&mut self, i: usize) -> &mut Lease {
        self.machines[i].lease.as_mut().expect("it runs")
    }

    pub(super) fn give(&mut self, i: usize, roster: &Roster) {
        self.machines[i].flags = Some(roster.clone());
        self.machines[i].lease.iter_mut().for_each(|lease| lease.set_roster(roster.clone()));
    }

    pub(super) fn campaign(&mut self, i: usize, name: &str) {
        self.machines[i].names.push(name.into());
        self.machines[i].lease.iter_mut().for_each(|lease| lease.campaign(name.into(), false));
    }

    /// The holder releases the name, and wants it again at once.
    pub(super) fn pass_on(&mut self, name: &str) {
        if let Some(i) = self.holder(name) {
            self.lease(i).resign(name);
            self.lease(i).campaign(name.into(), false);
        }
    }

    /// Separates these nodes from the others, and ends all other cuts.
    pub(super) fn isolate(&mut self, side: &str) {
        let is_in = |i: usize| nodes(side).any(|each| each == i);
        let pairs = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to)));
        self.cuts = pairs.filter(|(from, to)| is_in(*from) != is_in(*to)).collect();
    }

    /// Delivers what has waited, in order.
    pub(super) fn end_jams(&mut self) {
        let now = self.now;
        for ((from, to), packets) in std::mem::take(&mut self.jams) {
            for packet in packets {
                self.lease(to).handle_packet(now, &name_of(from), packet);
            }
        }
    }

    pub(super) fn recover(&mut self, i: usize, order: Recovery) -> Result<(), RecoveryError> {
        let now = self.now;
        self.lease(i).recover(now, Some(order));
        let outcome = (0..100).find_map(|_| {
            self.run(P / 16);
            self.lease(i).poll_recovery()
        });
        outcome.expect("a recovery ends")
    }

    pub(super) fn valid_term(&self, i: usize, name: &str) -> Option<Held> {
        self.machines[i].lease.as_ref()?.term(name).filter(|held| held.until > self.now)
    }

    pub(super) fn holder(&self, name: &str) -> Option<usize> {
        (0..NODES).find(|i| self.valid_term(*i, name).is_some())
    }

    pub(super) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        let votes = |i: &usize| self.machines[*i].lease.as_ref().is_some_and(Lease::is_voter);
        let voters: BTreeSet<NodeId> = (0..NODES).filter(votes).map(name_of).collect();
        let leases = self.machines.iter_mut().filter_map(|machine| machine.lease.as_mut());
        leases.for_each(|lease| lease.set_announced_voters(voters.clone()));
        for _ in 0..2_000_000 {
            let next = (0..NODES).filter_map(|i| Some((self.next_turn(i)?, i))).min().filter(|(at, _)| *at <= end);
            self.now = self.now.max(next.map_or(end, |(at, _)| at));
            let Some((_, i)) = next else { return };
            self.turn(i);
        }
        panic!("the work does not end");
    }

    fn next_turn(&self, i: usize) -> Option<Instant> {
        let machine = Some(&self.machines[i]).filter(|machine| !machine.is_paused)?;
        let written = machine.writing.as_ref().filter(|_| !machine.is_disk_full).map(|(at, _)| *at);
        let arrival = machine.inbox.first_key_value().map(|((at, _), _)| *at);
        [written, arrival, Some(machine.lease.as_ref()?.next_deadline())].into_iter().flatten().min()
    }

    fn turn(&mut self, i: usize) {
        let now = self.now;
        let machine = &mut self.machines[i];
        let lease = machine.lease.as_mut().expect("it runs");
        if let Some((_, record)) = machine.writing.take_if(|(at, _)| *at <= now && !machine.is_disk_full) {
            machine.disk = record.clone();
            machine.backups.push(record.clone());
            lease.handle_saved(now, record);
        } else if let Some(entry) = machine.inbox.first_entry().filter(|entry| entry.key().0 <= now) {
            let (from, packet) = entry.remove();
            lease.handle_packet(now, &name_of(from), packet);
        } else {
            lease.handle_timeout(now);
        }
        if let Some(record) = lease.poll_save() {
            machine.writing = Some((now + 5 * MS, record));
        }
        while let Some((to, packet)) = self.lease(i).poll_packet() {
            self.send(i, index_of(&to), packet);
        }
        self.lease(i).take_changes().iter().for_each(|name| self.judge(i, name));
        // A renewal is no change, but must not revive a term.
        self.machines[i].names.clone().iter().for_each(|name| self.judge(i, name));
    }

    fn send(&mut self, from: usize, to: usize, packet: Packet) {
        if let Some(jam) = self.jams.get_mut(&(from, to)) {
            return jam.push(packet);
        }
        self.sent += 1;
        let draw = Seed::new(self.sent);
        let is_lost = self.cuts.contains(&(from, to)) || draw.below(0, 100) < self.loss_percent;
        if !is_lost && self.machines[to].lease.is_some() {
            let at = self.now + self.latency.mul_f64(0.5 + draw.fraction(1) / 2.0);
            self.machines[to].inbox.insert((at, self.sent), (from, packet));
        }
    }

    fn judge(&mut self, i: usize, name: &Name) {
        let Some(held) = self.valid_term(i, name) else { return };
        let excludes = |other: &&Name| Part::of(name).zip(Part::of(other)).is_some_and(|(a, b)| a.layout != b.layout);
        let layouts = self.machines.iter().flat_map(|machine| &machine.names).filter(excludes);
        let has_rival = (0..NODES).any(|other| other != i && self.valid_term(other, name).is_some());
        self.had_two_leaders |= has_rival || layouts.into_iter().any(|other| self.holder(other).is_some());
        let terms = self.terms.entry(name.clone()).or_default();
        if terms.last() != Some(&(i, held.token)) && !has_rival {
            // `previous` lies between the two tokens.
            let former = terms.last().map_or(0, |(_, token)| *token);
            self.had_falling_token |= former >= held.token || former > held.previous;
            terms.push((i, held.token));
        }
    }
}
