//! What has been done to the machines, and what can therefore be expected of them.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type Names = BTreeSet<char>;

#[derive(Debug, Default)]
pub(super) struct Model {
    /// The voters in force.
    pub(super) roster: Names,
    /// The roster that each machine was given, if any.
    pub(super) flags: BTreeMap<char, Names>,
    /// Their agents run, and are not paused.
    pub(super) running: Names,
    /// Their state files were lost or restored since the last repair.
    pub(super) forgetful: Names,
    pub(super) full_disks: Names,
    /// Packets from the first to the second are dropped.
    pub(super) cuts: BTreeSet<(char, char)>,
}

impl Model {
    pub(super) fn is_majority(&self, names: &Names) -> bool {
        names.intersection(&self.roster).count() * 2 > self.roster.len()
    }

    pub(super) fn has_old_flags(&self, name: char) -> bool {
        self.flags.get(&name).map_or(self.roster.contains(&name), |flags| *flags != self.roster)
    }

    /// Whether all run undamaged, and each reaches each.
    pub(super) fn is_intact(&self, names: &Names) -> bool {
        names.is_subset(&self.running)
            && names.is_disjoint(&self.forgetful)
            && names.is_disjoint(&self.full_disks)
            && !names.intersection(&self.roster).any(|name| self.has_old_flags(*name))
            && !self.cuts.iter().any(|(from, to)| names.contains(from) && names.contains(to))
    }

    /// The intact groups that contain a majority of the voters.
    pub(super) fn quorums(&self) -> impl Iterator<Item = Names> {
        let subset = |bits: u32| {
            self.running.iter().zip(0..).filter(|(_, i)| bits >> i & 1 == 1).map(|(name, _)| *name).collect()
        };
        (0..1 << self.running.len()).map(subset).filter(|names| self.is_majority(names) && self.is_intact(names))
    }

    /// Whether a machine cannot exchange packets with a majority, not even through others.
    pub(super) fn is_in_minority(&self, name: char) -> bool {
        let mut reached = Names::from([name]);
        let is_linked = |one, other| !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one));
        while let Some(&next) =
            self.running.difference(&reached).find(|to| reached.iter().any(|from| is_linked(*from, **to)))
        {
            reached.insert(next);
        }
        !self.is_majority(&reached)
    }
}

/// As `--roster` takes them.
pub(super) fn listed(names: &Names) -> String {
    Vec::from_iter(names.iter().map(char::to_string)).join(",")
}
