//! Remembers which members crash again and again. Each crash takes a member's shards out of service, so such a member
//! gets none until it has stayed up for a while. Time is counted in ticks of one failure timeout.
//!
//! A supervisor may give each start a new name. So an unknown member inherits the record of one that has crashed.

use std::collections::BTreeMap;

use cluster_manager::NodeId;

/// The wait is 2 ticks after the second crash, and doubles this often in all.
const DOUBLINGS_MAX: u32 = 4;

/// Longer than the five minutes for which Kubernetes may hold back a restart.
const REMEMBERED_TICKS: u32 = 64;

#[derive(Debug, Default)]
pub(crate) struct Crashes(BTreeMap<NodeId, Record>);

#[derive(Debug)]
struct Record {
    crashes: u32,
    /// Since the last crash or start.
    ticks: u32,
    phase: Phase,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Up,
    Down,
    /// This member has inherited the record.
    ReplacedBy(NodeId),
}

/// A member that is backing off.
pub(crate) struct CrashLoop<'a> {
    pub(crate) member: &'a NodeId,
    pub(crate) crashes: u32,
    /// For how many ticks it must stay up.
    pub(crate) wait: u32,
}

impl Record {
    fn wait(&self) -> u32 {
        if self.crashes > 1 { 1 << (self.crashes - 1).min(DOUBLINGS_MAX) } else { 0 }
    }

    fn is_backing_off(&self) -> bool {
        !matches!(self.phase, Phase::ReplacedBy(_)) && self.ticks < self.wait()
    }
}

impl Crashes {
    pub(crate) fn handle_crash(&mut self, member: &NodeId) {
        let crashes = self.0.get(member).map_or(0, |record| record.crashes).saturating_add(1);
        self.0.insert(member.clone(), Record { crashes, ticks: 0, phase: Phase::Down });
    }

    pub(crate) fn handle_start(&mut self, member: &NodeId) {
        let own = self.0.remove(member);
        if let Some(Record { phase: Phase::ReplacedBy(heir), crashes, .. }) = &own
            && self.0.get(heir).is_some_and(|record| record.crashes == *crashes)
        {
            // That was no successor after all.
            self.0.remove(heir);
        }
        if let Some(crashes) = own.map(|record| record.crashes).or_else(|| self.bequeath(member)) {
            self.0.insert(member.clone(), Record { crashes, ticks: 0, phase: Phase::Up });
        }
    }

    fn bequeath(&mut self, heir: &NodeId) -> Option<u32> {
        let down = self.0.values_mut().filter(|record| record.phase == Phase::Down);
        let record = down.max_by_key(|record| record.crashes)?;
        record.phase = Phase::ReplacedBy(heir.clone());
        Some(record.crashes)
    }

    /// Returns whether a member has stopped backing off.
    pub(crate) fn tick(&mut self) -> bool {
        let before = self.loops().count();
        self.0.retain(|_, record| {
            record.ticks += 1;
            record.ticks < REMEMBERED_TICKS
        });
        self.loops().count() < before
    }

    pub(crate) fn is_backing_off(&self, member: &NodeId) -> bool {
        self.0.get(member).is_some_and(Record::is_backing_off)
    }

    pub(crate) fn loops(&self) -> impl Iterator<Item = CrashLoop<'_>> {
        let backing_off = self.0.iter().filter(|(_, record)| record.is_backing_off());
        backing_off.map(|(member, record)| CrashLoop { member, crashes: record.crashes, wait: record.wait() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_newcomer_inherits_the_crashes_and_waits_longer_after_each() {
        let mut crashes = Crashes::default();
        let names = ["a", "b", "c", "d", "e"].map(|name| name.parse::<NodeId>().unwrap());
        let mut waits = Vec::new();
        for name in &names[..4] {
            crashes.handle_start(name);
            waits.push(crashes.loops().map(|it| it.wait).sum::<u32>());
            crashes.handle_crash(name);
        }
        assert_eq!(waits, [0, 0, 2, 4]);
        let other = "other".parse().unwrap();
        crashes.handle_start(&names[4]);
        crashes.handle_start(&other);
        assert!(crashes.is_backing_off(&names[4]) && !crashes.is_backing_off(&other));
        assert_eq!((1..=20).find(|_| crashes.tick()), Some(8));
        assert!(!crashes.is_backing_off(&names[4]));
    }

    #[test]
    fn a_newcomer_is_cleared_when_the_name_that_crashed_returns() {
        let mut crashes = Crashes::default();
        let [crashing, sound] = ["a", "b"].map(|name| name.parse::<NodeId>().unwrap());
        (0..3).for_each(|_| crashes.handle_crash(&crashing));
        crashes.handle_start(&sound);
        crashes.handle_start(&crashing);
        assert!(crashes.is_backing_off(&crashing) && !crashes.is_backing_off(&sound));
    }
}
