//! The scenarios by name. Each expands a seed to a schedule: targets, times and durations are drawn from the seed, the
//! conditions are fixed.

mod deliveries;
mod ends;
mod kernels;
mod limited;
mod network;
mod processes;
mod services;
mod starts;
mod surroundings;
mod swarms;

use std::time::Duration;

use cluster_testkit::scenario::{Level, Scenario};
use cluster_types::{Rng, Seed};

/// A named scenario.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Whether a run at L1 takes seconds rather than a fraction of one. Most seeds of such a scenario run at L0.
    pub large: bool,
    /// Running more seeds than this finds nothing new.
    pub runs_max: u64,
    l1_runs_max: u64,
    /// Whether the engine alone (L0) can run it in a useful way.
    pub at_l0: bool,
    /// Whether some seeds are known to break promises, so that it runs only if selected by name.
    pub filed: bool,
    expand: fn(&mut Rng) -> Scenario,
}

impl Entry {
    /// The schedule of a seed.
    #[must_use]
    pub fn scenario(&self, seed: u64) -> Scenario {
        let mut draws = Seed::new(seed).derive(self.name, 0).stream();
        let mut scenario = (self.expand)(&mut draws);
        self.name.clone_into(&mut scenario.name);
        surroundings::draw(self, &mut scenario, Seed::new(seed).derive(self.name, 1));
        scenario
    }

    /// The level at which to run the `n`-th of many seeds: L1, except for most seeds of large scenarios.
    #[must_use]
    pub const fn level(&self, n: u64) -> Level {
        // Scenarios with a limited number of runs are long. Their L1 runs come last, so that a short campaign skips
        // them.
        let stack = if self.runs_max < u64::MAX { n + self.l1_runs_max >= self.runs_max } else { n < self.l1_runs_max };
        if self.at_l0 && !stack { Level::L0 } else { Level::L1 }
    }
}

const fn small(name: &'static str, about: &'static str, expand: fn(&mut Rng) -> Scenario) -> Entry {
    Entry { name, about, large: false, at_l0: true, filed: false, runs_max: u64::MAX, l1_runs_max: u64::MAX, expand }
}

const fn large(name: &'static str, about: &'static str, expand: fn(&mut Rng) -> Scenario) -> Entry {
    Entry { large: true, l1_runs_max: 10, ..small(name, about, expand) }
}

/// For scenarios that run with tens of thousands of seeds, most of them at L0.
const fn many(name: &'static str, about: &'static str, expand: fn(&mut Rng) -> Scenario) -> Entry {
    Entry { l1_runs_max: 100, ..small(name, about, expand) }
}

/// For a hundred nodes and more, where one seed at L1 takes as long as fifty seeds with five nodes.
const fn huge(name: &'static str, about: &'static str, expand: fn(&mut Rng) -> Scenario) -> Entry {
    Entry { l1_runs_max: 3, ..large(name, about, expand) }
}

const fn stack_only(name: &'static str, about: &'static str, expand: fn(&mut Rng) -> Scenario) -> Entry {
    Entry { at_l0: false, ..small(name, about, expand) }
}

/// All scenarios.
pub const CATALOGUE: &[Entry] = &[
    small("cold-start-3", "three nodes start within half a second", |d| starts::cold(d, 3)),
    large("cold-start-30", "thirty nodes start within half a second", |d| starts::cold(d, 30)),
    huge("cold-start-100", "a hundred nodes start within half a second", |d| starts::cold(d, 100)),
    huge("mass-join", "two hundred nodes join one seed within a second", starts::mass_join),
    small("dead-seeds", "a node joins through twenty seeds of which nineteen are dead", starts::dead_seeds),
    small(
        "stalled-seed",
        "a node joins through two seeds, one of which is stopped mid-handshake",
        starts::stalled_seed,
    ),
    small("late-seed", "the only seed starts after the others", starts::late_seed),
    small("crash-one", "one node of a small cluster dies", ends::crash_one),
    large("crash-tenth", "a tenth of fifty die at once", ends::crash_tenth),
    small("killed", "one is killed, and its kernel reports it", kernels::killed),
    small("killed-or-stopped", "some are killed and some are stopped for less than P", kernels::killed_or_stopped),
    many("forged-ends", "all nodes are told that a running process has ended", kernels::forged_ends),
    many(
        "forged-of-stopped",
        "a process is stopped: all see its lifelines end, or one is also refused",
        kernels::forged_of_stopped,
    ),
    small("quick-restart", "a node dies and is back after 200 ms", ends::quick_restart),
    small("lost-state", "a node dies, loses its disk, and is back", ends::lost_state),
    small("heir", "a node with a different name takes the place of one that died", ends::heir),
    stack_only("power-cut", "all nodes die at once, and find each other again without seeds", ends::power_cut),
    stack_only("full-disks", "disks fill up and are freed, then the power fails", ends::full_disks),
    stack_only("bad-disks", "disks are slow or full, and everybody restarts in turn", ends::bad_disks),
    small("newcomers-at-a-death", "others join while a dead member is suspected", ends::newcomers),
    small("slow-restart", "a node dies and is back after it was declared failed", ends::slow_restart),
    small("rolling-restart", "nodes leave and come back one by one", ends::rolling_restart),
    small("all-leave", "all nodes but one leave at the same moment", ends::all_leave),
    small("halves", "two halves do not hear each other for a minute", network::halves),
    small("isolate-short", "one is cut off for less than P", network::isolate_short),
    small("isolate-long", "one is cut off for longer than P", network::isolate_long),
    small("two-mute", "two nodes are mute, and hear all but one", network::two_mute),
    small("bridge", "two halves hear each other only through one node", network::bridge),
    small("deaf", "one node can send but not receive for a while", network::deaf),
    small("mute", "one node can receive but not send for a while", network::mute),
    small("mute-short", "one node is mute for less than P", network::mute_short),
    small("flip-flop", "one node is repeatedly isolated and reconnected", network::flip_flop),
    small("loss-5", "5 % of the packets are lost", |d| network::lossy(d, 0.05)),
    small("loss-15", "15 % of the packets are lost", |d| network::lossy(d, 0.15)),
    small("loss-30", "30 % of the packets are lost", |d| network::lossy(d, 0.30)),
    stack_only("bursts", "losses come in bursts, as on a radio link", network::bursts),
    stack_only("bimodal", "one packet in ten takes 60 ms", network::bimodal),
    stack_only("disorder", "packets are duplicated and reordered", network::disorder),
    stack_only("damaged", "one packet in a hundred has a bit flipped", network::damaged),
    small("swizzle", "nodes are clogged one by one, and unclogged in another order", network::swizzle),
    stack_only("thin-link", "a megabyte goes over 256 kbit/s while everybody is watched", network::thin_link),
    stack_only("simultaneous", "all open streams to all at the same moment", network::simultaneous),
    stack_only("wide", "one node dies on a wide-area network", network::wide),
    small("pauses", "nodes are stopped for 1 to 5 seconds, one or two at a time", processes::pauses),
    small("long-pause", "a node is stopped for half a minute", processes::long_pause),
    stack_only("starved", "a node gets a tenth of its time", processes::starved),
    stack_only("clock-steps", "wall clocks jump by up to five minutes", processes::clock_steps),
    stack_only("closed-links", "links are closed at random", processes::closed_links),
    stack_only(
        "ping-pong",
        "all pairs play ping-pong over their peers while links are closed at random",
        processes::ping_pong,
    ),
    stack_only(
        "blocked-application",
        "an application blocks its runtime for 20 seconds",
        processes::blocked_application,
    ),
    stack_only("everything", "everything at once, with packet loss and duplication, then quiet", processes::everything),
    small("swarm", "a random mix of thirty-two fault families, several at once, on a busy cluster", swarms::few_nodes),
    large("swarm-25", "the same on twenty-five nodes", swarms::many_nodes),
    small("pair-cut", "one path between two nodes is dead for a minute", network::pair_cut),
    small("ring", "each hears its two neighbours only", network::ring),
    small("zone-away", "one zone of three is cut off from the others", network::zone_away),
    small("clogged", "packets to one node are held for three seconds, then all arrive", network::clogged),
    stack_only("narrow", "long packets vanish on some paths", network::narrow),
    small("metadata", "every node repeatedly changes its metadata and zone", processes::metadata),
    small(
        "overlapping-restarts",
        "nodes restart while members with metadata are down",
        processes::overlapping_restarts,
    ),
    small("broadcasts", "everybody broadcasts, while some come and go", processes::broadcasts),
    stack_only("bursts-of-messages", "more messages at once than a queue holds, while links end", processes::bursts),
    stack_only("restarts", "a node is killed or goes away, may move, and is sent to at once", deliveries::restarts),
    stack_only(
        "long-requests",
        "more long requests at once than their receiver has room for",
        deliveries::long_requests,
    ),
    stack_only("saturated", "links carry mixed sizes, slow handlers and unread streams", deliveries::saturated),
    stack_only("lagging-readers", "streams of long and short events are read late", deliveries::lagging_readers),
    stack_only("half-dead", "a node's loop stops while its transport keeps running", processes::half_dead),
    stack_only("rotation", "certificates are rotated while everything runs", processes::rotation),
    stack_only("expiry", "certificates expire, and some are renewed late or never", services::expiry),
    stack_only(
        "short-lived",
        "certificates last half a minute, and links hardly longer: each is replaced again and again",
        services::short_lived,
    ),
    stack_only("rebound", "a node's external address changes while links are open", services::rebound),
    stack_only("names", "nodes join by name while the resolver hangs, is slow, or is wrong", services::names),
    stack_only("full-pools", "each node may have links with one or two others only", limited::full_pools),
    stack_only("full-queues", "queues hold four messages, and receivers take their time", limited::full_queues),
    stack_only("crossed", "duplicate links that lose the tie-break are cut mid-transfer", limited::crossed),
    stack_only("drifting", "wall clocks run fast and slow", processes::drifting),
    stack_only("echoes", "packets of a former life arrive", ends::echoes),
    stack_only("late-echoes", "lost packets of a former life arrive after all", ends::late_echoes),
    small("unheard-leave", "one leaves while another is stopped", ends::unheard_leave),
    stack_only("lonely-leave", "one leaves while it hears no answers", ends::lonely_leave),
    small("most-die", "eighteen of twenty-two die at once", ends::most_die),
    small("long-dead", "one is dead for two minutes, and is back", ends::long_dead),
    small("pair", "one of two dies, and is back", ends::pair),
    small("failing-seeds", "seeds die, leave or stop during a join", starts::failing_seeds),
    stack_only("torn-disks", "machines crash, and their disks lose or tear the last writes", ends::torn_disks),
    small("idle", "five idle minutes, and what they cost", processes::idle),
    Entry {
        runs_max: 3,
        // Takes four minutes of one core at L1: select it by name, with `--level L1`.
        l1_runs_max: 0,
        ..large("quiet-week", "seven days in which nothing happens", processes::quiet_week)
    },
];

/// The scenario with this name.
#[must_use]
pub fn entry(name: &str) -> Option<&'static Entry> {
    CATALOGUE.iter().find(|entry| entry.name == name)
}

const fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Five to twelve nodes.
const fn few(draws: &mut Rng) -> usize {
    5 + draws.below(8) as usize
}

/// A time after the initial joins have settled, at a random point between two probes.
const fn settled(draws: &mut Rng) -> Duration {
    ms(10_000 + draws.below(2_000))
}

/// `count` different nodes out of `n`.
fn some_of(draws: &mut Rng, n: usize, count: usize) -> Vec<usize> {
    let mut all: Vec<usize> = (0..n).collect();
    draws.shuffle(&mut all);
    all.truncate(count);
    all.sort_unstable();
    all
}

/// One node.
const fn one_of(draws: &mut Rng, n: usize) -> usize {
    draws.below(n as u64) as usize
}

/// All nodes except these.
fn others(n: usize, but: &[usize]) -> Vec<usize> {
    (0..n).filter(|i| !but.contains(i)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_told_apart_and_schedules_are_in_order_and_data() {
        let names: BTreeSet<&str> = CATALOGUE.iter().map(|entry| entry.name).collect();
        assert_eq!(names.len(), CATALOGUE.len());
        for entry in CATALOGUE {
            let scenario = entry.scenario(7);
            assert!(scenario.steps.is_sorted_by_key(|step| step.at_ms), "{}", entry.name);
            assert!(
                scenario.steps.last().is_some_and(|step| step.at_ms < scenario.until_ms),
                "{} ends quiet",
                entry.name
            );
            let text = serde_json::to_string(&scenario).unwrap();
            assert_eq!(serde_json::from_str::<Scenario>(&text).unwrap(), scenario, "{}", entry.name);
            assert_eq!(entry.scenario(7), scenario, "{}", entry.name);
        }
    }

    #[test]
    fn the_catalogue_can_be_played() {
        for entry in CATALOGUE {
            for seed in 0..50 {
                assert_eq!(entry.scenario(seed).check(), Ok(()), "{} {seed}", entry.name);
            }
        }
    }

    #[test]
    fn seeds_draw_different_schedules() {
        let few = ["crash-one", "halves", "pauses", "everything"].map(|name| entry(name).unwrap());
        for entry in few {
            assert_ne!(entry.scenario(1), entry.scenario(2), "{}", entry.name);
        }
    }
}
