//! Processes that crash, leave and come back.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::net::LinkModel;
use cluster_testkit::scenario::{DiskFault, Expect, Scenario};
use cluster_types::Rng;

use super::{few, ms, one_of, secs, settled, some_of};

fn crash_is_known(expect: &mut Expect) {
    expect.crash_known_within_ms = Some(7_000);
}

pub(super) fn crash_one(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let at = settled(draws);
    let crash = Act::Crash(one_of(draws, nodes));
    Scenario::new("").cluster(nodes).at(at, crash).then_quiet(secs(30)).expecting(crash_is_known)
}

pub(super) fn crash_tenth(draws: &mut Rng) -> Scenario {
    let mut scenario = Scenario::new("").cluster(50);
    let at = settled(draws);
    for node in some_of(draws, 50, 5) {
        scenario = scenario.at(at, Act::Crash(node));
    }
    // Other crashed nodes count as voters until they are suspected themselves.
    scenario.then_quiet(secs(40)).expecting(|e| e.crash_known_within_ms = Some(8_000))
}

pub(super) fn quick_restart(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    let mut at = settled(draws);
    for _ in 0..3 {
        let node = one_of(draws, nodes);
        let seeds = vec![(node + 1) % nodes];
        scenario = scenario.at(at, Act::Crash(node)).at(at + ms(200), Act::Start { node, seeds });
        at += ms(5_000 + draws.below(5_000));
    }
    scenario.then_quiet(secs(30)).expecting(|e| {
        e.no_failures = true;
        e.met_within_ms = Some(5_000);
    })
}

/// The node returns under its old name with a new key, certificate and secret, so it cannot reset the others' old
/// connections.
pub(super) fn lost_state(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let (at, node) = (settled(draws), one_of(draws, nodes));
    let seeds = vec![(node + 1) % nodes];
    let back = at + ms(200 + draws.below(3_000));
    Scenario::new("")
        .cluster(nodes)
        .at(at, Act::Crash(node))
        .at(at, Act::Wipe(node))
        .at(back, Act::Start { node, seeds })
        .then_quiet(secs(60))
        .expecting(|e| {
            e.no_failures = true;
            e.met_within_ms = Some(5_000);
        })
}

/// The new node has the address of the dead one but another name: the others must keep the two apart.
pub(super) fn heir(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let (at, place) = (settled(draws), one_of(draws, nodes));
    let seeds = vec![(place + 1) % nodes];
    let back = at + ms(200 + draws.below(15_000));
    Scenario::new("")
        .cluster(nodes)
        .at(at, Act::Crash(place))
        .at(back, Act::StartAt { node: nodes, place, seeds })
        .then_quiet(secs(60))
        .expecting(|e| e.met_within_ms = Some(5_000))
}

/// There are no seeds to join through: each node must remember the others.
pub(super) fn power_cut(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    // State learnt within the last second may not be on the disk yet.
    let at = settled(draws) + secs(2);
    power_fails(draws, Scenario::new("").cluster(nodes), nodes, at)
}

/// All nodes crash at the same moment and come back one by one, without seeds.
fn power_fails(draws: &mut Rng, mut scenario: Scenario, nodes: usize, at: Duration) -> Scenario {
    for node in 0..nodes {
        scenario = scenario.at(at, Act::Crash(node));
    }
    let mut back = at + ms(500 + draws.below(20_000));
    for node in 0..nodes {
        scenario = scenario.at(back, Act::Start { node, seeds: vec![] });
        back += ms(draws.below(2_000));
    }
    scenario.then_quiet(secs(60)).expecting(|e| {
        e.no_failures = true;
        e.met_within_ms = Some(10_000);
    })
}

/// A full disk has room again, and the nodes save what they learnt in the meantime before the power fails.
pub(super) fn full_disks(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    for node in 0..nodes {
        scenario = scenario.at(ms(0), Act::Disk { node, slow_by_ms: 0, full: true });
    }
    let room = secs(3) + ms(draws.below(3_000));
    for node in 0..nodes {
        scenario = scenario.at(room, Act::Disk { node, slow_by_ms: 0, full: false });
    }
    // Membership does not change in the meantime: failed writes must be retried all the same.
    power_fails(draws, scenario, nodes, room + secs(4))
}

/// Membership does not wait for disks: a slow disk gets no node suspected, and does not delay its leave message.
pub(super) fn bad_disks(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    for node in 0..nodes {
        let (slow_by_ms, full) = (draws.below(1_500), draws.below(3) == 0);
        scenario = scenario.at(secs(1), Act::Disk { node, slow_by_ms, full });
    }
    let mut at = settled(draws) + secs(5);
    for node in 0..nodes {
        let seeds = vec![(node + 1) % nodes];
        scenario = scenario.at(at, Act::Leave(node)).at(at + secs(9), Act::Start { node, seeds });
        at += secs(12);
    }
    scenario.then_quiet(secs(30)).expecting(|e| {
        e.calm = true;
        e.met_within_ms = Some(5_000);
    })
}

pub(super) fn slow_restart(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    dead_for(draws, nodes, |draws| ms(8_000 + draws.below(20_000)))
}

/// A node dies, is declared failed and comes back.
fn dead_for(draws: &mut Rng, nodes: usize, span: impl FnOnce(&mut Rng) -> Duration) -> Scenario {
    let (at, node) = (settled(draws), one_of(draws, nodes));
    let back = at + span(draws);
    let seeds = vec![(node + 1) % nodes];
    Scenario::new("")
        .cluster(nodes)
        .at(at, Act::Crash(node))
        .at(back, Act::Start { node, seeds })
        .then_quiet(secs(40))
        .expecting(|e| {
            crash_is_known(e);
            e.met_within_ms = Some(5_000);
        })
}

pub(super) fn rolling_restart(draws: &mut Rng) -> Scenario {
    let nodes = few(draws).min(7);
    let mut scenario = Scenario::new("").cluster(nodes);
    let mut at = settled(draws);
    for node in 0..nodes {
        let seeds = vec![(node + 1) % nodes];
        scenario = scenario.at(at, Act::Leave(node)).at(at + ms(9_000), Act::Start { node, seeds });
        at += ms(13_000 + draws.below(2_000));
    }
    scenario.then_quiet(secs(20)).expecting(|e| {
        e.calm = true;
        e.leave_known_within_ms = Some(500);
        e.met_within_ms = Some(5_000);
    })
}

pub(super) fn all_leave(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let at = settled(draws);
    let stays = one_of(draws, nodes);
    let mut scenario = Scenario::new("").cluster(nodes);
    for node in (0..nodes).filter(|node| *node != stays) {
        scenario = scenario.at(at, Act::Leave(node));
    }
    scenario.then_quiet(secs(20)).expecting(|e| {
        e.calm = true;
        e.leave_known_within_ms = Some(500);
    })
}

/// The last packets of a process arrive again after its end, and again after its successor has started.
pub(super) fn echoes(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    let mut at = settled(draws);
    for _ in 0..4 {
        let node = one_of(draws, nodes);
        let seeds = vec![(node + 1) % nodes];
        let back = at + ms(200 + draws.below(2_000));
        scenario = scenario.at(at, Act::Crash(node)).at(at + ms(100), Act::Echo(node));
        scenario = scenario.at(back, Act::Start { node, seeds }).at(back + ms(draws.below(50)), Act::Echo(node));
        at = back + ms(5_000 + draws.below(5_000));
    }
    scenario.then_quiet(secs(30)).expecting(|e| {
        e.no_failures = true;
        e.met_within_ms = Some(5_000);
    })
}

/// The disk has an old state file or half of one: the nodes must still join through their seeds.
pub(super) fn torn_disks(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    let mut at = settled(draws) + secs(2);
    for _ in 0..4 {
        let node = one_of(draws, nodes);
        let fault = [DiskFault::LostSync, DiskFault::TornWrite][draws.below(2) as usize];
        let seeds = vec![(node + 1) % nodes];
        // Restarting another node makes this one save its state, or believe it did.
        let (other, change) = ((node + 2) % nodes, at + ms(500));
        scenario = scenario.at(at, Act::DiskFault { node, fault: Some(fault) });
        scenario =
            scenario.at(change, Act::Crash(other)).at(change + ms(300), Act::Start { node: other, seeds: vec![node] });
        scenario = scenario.at(at + secs(4), Act::Crash(node)).at(at + secs(5), Act::Start { node, seeds });
        scenario = scenario.at(at + secs(5), Act::DiskFault { node, fault: None });
        at += ms(12_000 + draws.below(5_000));
    }
    scenario.then_quiet(secs(30)).expecting(|e| {
        e.no_failures = true;
        e.met_within_ms = Some(5_000);
    })
}

/// The new nodes have never heard the dead one and must not delay the verdict on it.
pub(super) fn newcomers(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let (at, gone) = (settled(draws), one_of(draws, nodes));
    let seed = (gone + 1) % nodes;
    let mut scenario = Scenario::new("").cluster(nodes).at(at, Act::Crash(gone));
    // The crashed node is suspected by then.
    let mut joins = at + ms(2_800);
    for node in nodes..nodes + 3 {
        joins += ms(draws.below(700));
        scenario = scenario.at(joins, Act::Start { node, seeds: vec![seed] });
    }
    scenario.then_quiet(secs(30)).expecting(|e| e.met_within_ms = Some(5_000))
}

/// The leaving node repeats its leave message, and goes without an acknowledgement after five seconds.
pub(super) fn unheard_leave(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let (at, gone) = (settled(draws), one_of(draws, nodes));
    let deaf = (gone + 1 + draws.below(nodes as u64 - 1) as usize) % nodes;
    Scenario::new("")
        .cluster(nodes)
        .at(at - ms(draws.below(300)), Act::Pause(deaf))
        .at(at, Act::Leave(gone))
        .at(at + ms(5_300 + draws.below(3_000)), Act::Resume(deaf))
        .then_quiet(secs(40))
}

/// No acknowledgement arrives, so the node has to give up waiting.
pub(super) fn lonely_leave(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let (at, gone) = (settled(draws), one_of(draws, nodes));
    Scenario::new("")
        .cluster(nodes)
        .at(at, Act::Cut { from: (0..nodes).filter(|node| *node != gone).collect(), to: vec![gone] })
        .at(at, Act::Leave(gone))
        .at(at + secs(20), Act::Heal)
        .then_quiet(secs(40))
}

/// The surviving nodes find so many dead members that they do not dial all of them at once.
pub(super) fn most_die(draws: &mut Rng) -> Scenario {
    let nodes = 22;
    let at = settled(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    for node in some_of(draws, nodes, 18) {
        scenario = scenario.at(at, Act::Crash(node));
    }
    scenario.then_quiet(secs(80))
}

/// The dead node is dialled less and less often, but must be back as quickly as any other.
pub(super) fn long_dead(draws: &mut Rng) -> Scenario {
    let nodes = 3 + draws.below(3) as usize;
    dead_for(draws, nodes, |draws| secs(120 + draws.below(60)))
}

/// The node that is left alone retries the addresses it once joined through.
pub(super) fn pair(draws: &mut Rng) -> Scenario {
    let at = settled(draws);
    let back = at + secs(25 + draws.below(40));
    Scenario::new("")
        .cluster(2)
        .at(at, Act::Crash(0))
        .at(back, Act::Start { node: 0, seeds: vec![1] })
        .then_quiet(secs(40))
        .expecting(|e| e.met_within_ms = Some(5_000))
}

/// Lost packets of a process arrive after its successor has started: messages from a former life.
pub(super) fn late_echoes(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes).over(LinkModel::lan().with_loss(0.15));
    let mut at = settled(draws);
    for _ in 0..5 {
        let node = one_of(draws, nodes);
        let seeds = vec![(node + 1) % nodes];
        let back = at + ms(50 + draws.below(200));
        scenario = scenario.at(at, Act::Crash(node)).at(back, Act::Start { node, seeds });
        for _ in 0..3 {
            scenario = scenario.at(back + ms(20 + draws.below(400)), Act::Echo(node));
        }
        at = back + ms(5_000 + draws.below(5_000));
    }
    scenario.at(at, Act::Links(LinkModel::lan())).then_quiet(secs(45))
}
