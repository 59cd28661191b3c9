//! Swarm testing: each seed draws some families of faults, and then faults of these families only (Groce, Zhang, Eide,
//! Chen, Regehr, "Swarm Testing", 2012). If all families were active at once, some states would never be reached,
//! because another fault would always get in the way.
//!
//! Each family has its own timeline and random numbers. Several families are active at the same time, and adding or
//! removing one does not change the others.

mod families;

use std::ops::Range;
use std::time::Duration;

use cluster_types::{Rng, Seed};

use super::{Act, Scenario};
use crate::net::LinkModel;
use families::{ALL, Cluster, Family};

/// One in this many families is active in a seed.
const CHOSEN: u64 = 4;

/// The first fault of a family starts within this time. After each fault, the next one follows within this time plus
/// half a second.
const GAP_MS: u64 = 8_000;

/// The longest duration of most faults.
const SPAN_MAX_MS: u64 = 12_000;

/// In one of so many seeds, the faults of one family may last longer.
const LASTING: u64 = 3;

/// A path that may lose, duplicate, reorder and damage packets. The rate of each is drawn.
pub fn links(draws: &mut Rng) -> LinkModel {
    LinkModel {
        loss: draws.fraction() * 0.15,
        duplicate: draws.fraction() * 0.05,
        reorder: draws.fraction() * 0.05,
        damage: draws.fraction() * 0.01,
        ..LinkModel::lan()
    }
}

/// Adds faults within a time span. At its end everything is healed.
pub fn faults(scenario: Scenario, seed: Seed, during: Range<Duration>) -> Scenario {
    faults_up_to(scenario, seed, during, SPAN_MAX_MS)
}

/// As [`faults`], but in some seeds those of one family last up to `lasting_max_ms`.
pub fn faults_up_to(mut scenario: Scenario, seed: Seed, during: Range<Duration>, lasting_max_ms: u64) -> Scenario {
    let nodes = scenario.nodes();
    if nodes < 2 {
        return scenario;
    }
    let chosen = |family: &&Family| seed.derive("chosen", **family as u64).below(0, CHOSEN) == 0;
    let mut chosen: Vec<Family> = ALL.iter().filter(chosen).copied().collect();
    if chosen.is_empty() {
        chosen.push(ALL[seed.below(0, ALL.len() as u64) as usize]);
    }
    let mut cluster = Cluster::of(nodes);
    scenario.names |= chosen.contains(&Family::Names);
    let lasting = chosen.get(seed.derive("lasting", 0).below(0, chosen.len() as u64 * LASTING) as usize).copied();
    for family in chosen {
        let span_max = if lasting == Some(family) { lasting_max_ms } else { SPAN_MAX_MS };
        let mut draws = seed.derive("family", family as u64).stream();
        let mut at = during.start + ms(draws.below(GAP_MS));
        loop {
            let span = family.lasts(ms(200 + draws.below(span_max)));
            if at + span >= during.end {
                break;
            }
            for (at, act) in family.fault(&mut cluster, &mut draws, at, span) {
                scenario = scenario.at(at, act);
            }
            at += span + ms(500 + draws.below(GAP_MS));
        }
    }
    scenario.at(during.end, Act::Heal)
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const S: Duration = Duration::from_secs(1);

    fn schedule(seed: u64) -> Scenario {
        faults(Scenario::new("x").cluster(7), Seed::new(seed), 10 * S..90 * S).then_quiet(60 * S)
    }

    #[test]
    fn every_schedule_can_be_played_and_ends_with_a_heal() {
        for seed in 0..300 {
            let schedule = schedule(seed);
            assert_eq!(schedule.check(), Ok(()), "{seed}");
            assert_eq!(schedule.steps.last().map(|step| &step.act), Some(&Act::Heal), "{seed}");
        }
    }

    /// Every family is active in some of two hundred seeds, and in many seeds two are active at the same time.
    #[test]
    fn families_overlap_and_none_is_left_out() {
        let kinds: BTreeSet<String> = (0..200)
            .flat_map(|seed| schedule(seed).steps)
            .map(|step| format!("{:?}", step.act).split(['(', ' ']).next().unwrap_or_default().to_owned())
            .collect();
        for kind in [
            "Crash",
            "Leave",
            "Pause",
            "HalfStop",
            "Fault",
            "CloseLinks",
            "StepWallClock",
            "Drift",
            "Disk",
            "DiskFault",
        ] {
            assert!(kinds.contains(kind), "{kind} of {kinds:?}");
        }
        for kind in
            ["Rebind", "Names", "Echo", "Rotate", "Metadata", "Broadcast", "Wipe", "BlockApplication", "Mend", "Resume"]
        {
            assert!(kinds.contains(kind), "{kind} of {kinds:?}");
        }
        let overlapping = (0..200).filter(|&seed| {
            let mut open: BTreeSet<u32> = BTreeSet::new();
            schedule(seed).steps.iter().any(|step| {
                match step.act {
                    Act::Fault { id, .. } => drop(open.insert(id)),
                    Act::Mend(id) => drop(open.remove(&id)),
                    _ => {}
                }
                // A fault in both directions counts as two.
                open.len() > 2
            })
        });
        assert!(overlapping.count() > 100);
    }
}
