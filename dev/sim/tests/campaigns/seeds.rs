//! Seeds and enumerated schedules that have broken a promise, by the kind of fault that each shows.

use cluster_sim::catalogue::entry;
use cluster_sim::leaders::Schedule;
use cluster_sim::leaders::Step::{self, Cut, Kill, Leave, Pause, Restart};
use cluster_sim::verdicts::{PACES, scenario};
use cluster_testkit::play::run;
use cluster_testkit::scenario::Level;

#[track_caller]
fn holds(name: &str, level: Level, seeds: &[u64]) {
    for &seed in seeds {
        assert_eq!(run(&entry(name).unwrap().scenario(seed), level, seed).findings, [], "{name} {seed}");
    }
}

/// At L0, whatever the seed draws.
#[track_caller]
fn holds_with_lifelines(name: &str, seeds: &[u64]) {
    for &seed in seeds {
        let mut scenario = entry(name).unwrap().scenario(seed);
        scenario.lifelines = true;
        assert_eq!(run(&scenario, Level::L0, seed).findings, [], "{name} {seed}");
    }
}

/// With the seed that `cargo xtask sim verdicts` gives each schedule.
#[track_caller]
fn schedules_hold(nodes: usize, pace: usize, wanted: &[[Step; 3]]) {
    let all = Schedule::all(nodes, 3);
    for steps in wanted {
        let seed = all.iter().position(|schedule| schedule.steps == steps).unwrap();
        assert_eq!(run(&scenario(&all[seed], PACES[pace]), Level::L0, seed as u64).findings, [], "{steps:?}");
    }
}

#[test]
fn the_swarms_that_broke_a_promise_keep_them() {
    holds("swarm", Level::L1, &[500_001, 7_310_150]);
    holds("swarm-25", Level::L0, &[200_024, 7_320_022]);
    holds_with_lifelines("swarm", &[15_000_231]);
}

#[test]
fn the_verdicts_of_a_returning_minority_wait_for_the_votes_of_those_that_heard_the_suspect() {
    holds("swarm-25", Level::L0, &[9_520_050]);
}

#[test]
fn a_certificate_that_has_expired_only_for_a_peer_leaves_no_open_breaker() {
    holds("swarm", Level::L1, &[566_509_787]);
}

#[test]
fn a_member_that_reaches_both_sides_is_asked_before_a_verdict() {
    holds("swarm", Level::L0, &[1_097, 1_289, 1_334, 1_603, 1_000_747, 1_001_659, 9_400_436]);
}

#[test]
fn a_witness_that_lacks_votes_fetches_the_refutation_before_others_reach_their_verdicts() {
    holds_with_lifelines("ring", &[25_000_222, 25_002_541]);
}

#[test]
fn a_verdict_waits_for_a_later_sign_of_life_that_a_returning_member_brings() {
    holds("swarm", Level::L0, &[681, 1_061, 1_000_741, 6_000_963, 6_001_327]);
    schedules_hold(5, 0, &[[Cut(2), Cut(6), Cut(12)], [Cut(6), Cut(26), Restart(1)]]);
}

#[test]
fn a_member_that_has_heard_the_suspect_is_outvoted_only_by_a_quorum_that_is_in_touch() {
    holds("swarm", Level::L0, &[7_000_839, 7_001_420, 8_000_862, 9_101_843]);
    holds("swarm-25", Level::L0, &[9_600_113, 9_600_298]);
    schedules_hold(5, 0, &[[Cut(6), Cut(10), Leave(2)], [Cut(6), Cut(24), Kill(0)], [Pause(1), Cut(12), Cut(28)]]);
}

#[test]
fn a_verdict_that_rests_on_suspects_waits_for_what_a_returning_one_knows() {
    holds("swarm", Level::L0, &[8_001_549]);
}

#[test]
fn a_node_that_was_deaf_asks_for_fresh_votes_before_it_accepts_old_verdicts() {
    holds("swarm", Level::L0, &[9_700_602, 9_701_403, 9_800_584]);
}

#[test]
fn a_member_that_was_mute_and_then_deaf_is_silent_since_it_became_deaf() {
    holds("swarm", Level::L0, &[8_000_222]);
}

#[test]
fn peers_that_hold_a_member_failed_do_not_revive_it_elsewhere() {
    holds("swarm", Level::L0, &[9_300_287, 9_400_626]);
}

#[test]
fn a_node_that_was_mute_learns_of_the_refutation_that_its_verdict_missed() {
    holds("swarm-25", Level::L0, &[11_000_297]);
}

#[test]
fn two_accusers_that_have_heard_the_suspect_are_not_outvoted() {
    holds("swarm-25", Level::L0, &[12_000_222]);
}

/// The witness holds the suspect failed in the first two, and is too often paused to have voted in the third.
#[test]
fn a_member_that_has_heard_the_suspect_last_says_so_when_it_is_asked() {
    holds_with_lifelines("swarm", &[12_000_143, 12_001_560, 12_000_897]);
}

#[test]
fn a_node_that_was_deaf_for_a_moment_learns_of_the_return_that_it_missed() {
    holds_with_lifelines("swarm-25", &[15_000_089]);
}

#[test]
fn a_newcomer_believes_no_old_verdict_against_a_member_that_it_was_just_told_of() {
    holds_with_lifelines("swarm", &[20_000_907]);
}

#[test]
fn a_process_that_has_ended_sends_no_broadcast() {
    holds("swarm", Level::L0, &[9_600_057, 9_601_000]);
}

#[test]
fn breakers_close_when_an_expired_certificate_is_replaced() {
    holds("swarm", Level::L1, &[132]);
}

#[test]
fn a_vote_that_only_looks_recent_puts_no_verdict_off() {
    holds("swarm", Level::L0, &[5_000_991]);
    holds("crash-tenth", Level::L0, &[28, 60, 84, 112]);
    holds("crash-tenth", Level::L1, &[3]);
}

#[test]
fn what_a_kernel_said_of_one_life_is_no_evidence_against_the_next() {
    holds("swarm", Level::L0, &[1_000_937, 1_001_664]);
}

#[test]
fn a_life_that_began_and_ended_behind_a_cut_is_reported() {
    schedules_hold(3, 1, &[[Cut(2), Restart(0), Kill(0)]]);
}

#[test]
fn parts_find_each_other_after_a_long_cut_and_after_their_seeds_have_left() {
    schedules_hold(3, 1, &[[Cut(2), Cut(4), Leave(1)]]);
    holds("swarm", Level::L0, &[292, 1_000_006]);
}

#[test]
fn the_checks_accept_true_reports_of_nodes_that_leave_starve_or_wake() {
    holds("swarm", Level::L0, &[234, 1_136, 1_155, 1_585, 1_747, 1_782, 1_000_584, 1_001_639, 5_001_702, 5_001_790]);
    holds("swarm", Level::L0, &[6_001_083]);
    schedules_hold(3, 0, &[[Pause(0), Cut(2), Kill(0)], [Pause(0), Kill(1), Kill(0)]]);
}
