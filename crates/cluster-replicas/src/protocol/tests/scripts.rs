//! The rules whose loss random schedules are unlikely to show. Each script returns whether its rule has held.

use cluster_manager::Life;
use cluster_sites::internal::Bug;
use cluster_sites::planted;

use super::{first, name, ring, slot, with_bug};
use crate::protocol::agreement::{Ballot, Proposal, Round, Step};
use crate::protocol::fence::Fence;
use crate::protocol::id::LayoutId;
use crate::protocol::keeper::Keeper;
use crate::protocol::layout::{Access, Layout, Phase};
use crate::protocol::notice::Notices;
use crate::protocol::progress::{due_successor, obstacles};
use crate::protocol::record::Record;

fn check(script: fn() -> bool, bug: Bug) {
    assert!(script(), "the rule does not hold");
    assert!(!with_bug(bug, script), "{bug:?} goes unnoticed");
}

fn keeper(number: usize, layout: &Layout) -> Keeper {
    let mut keeper = Keeper::new(Record::new(name(number), slot(number).disk));
    adopt(&mut keeper, layout);
    keeper
}

fn adopt(keeper: &mut Keeper, layout: &Layout) {
    keeper.handle_saved(keeper.record_with(Some(layout)));
}

/// Takes a round's present stage to these acceptors.
fn poll(round: &mut Round, keepers: &mut [Keeper], reached: &[usize]) -> Option<Step> {
    let motions = round.motions().into_iter().filter(|(to, _)| reached.iter().any(|number| name(*number) == *to));
    Vec::from_iter(motions).into_iter().find_map(|(_, motion)| {
        let disk = motion.disk;
        let keeper = &mut keepers[disk.get() as usize];
        let (record, answer) = keeper.consider(motion);
        keeper.handle_saved(record);
        round.handle_answer(disk, answer)
    })
}

/// Store 2 was removed, and a change gives it its keys back. A write under that change reaches it while it is still at
/// the earlier version, under which it then deletes.
#[test]
fn a_lagging_store_confirms_no_write_that_it_then_deletes() {
    let script = || {
        let removal = first(&[0, 1, 2]).copying_to(ring(&[0, 1, 3])).unwrap();
        let removed = removal.advanced().unwrap().advanced().unwrap();
        let returning = removed.copying_to(ring(&[0, 1, 2])).unwrap();
        let mut store = keeper(2, &removal);
        adopt(&mut store, &removed);
        let fence = Fence::new(&returning, slot(2).disk, 0);
        let is_written = store.check_before(fence).is_ok();
        let is_erased = store.begin_deletion().unwrap().contains_hash(0);
        store.handle_deletion_end(true);
        adopt(&mut store, &returning);
        !(is_written && is_erased && store.check_after(fence).is_ok())
    };
    check(script, Bug::SkipsCheckBefore);
}

/// A store has heard of a change, and is still writing it to its file when a write under the old version arrives.
#[test]
fn a_store_confirms_no_outdated_write_after_its_scan() {
    let script = || {
        let stable = first(&[0, 1, 2]);
        let store = keeper(0, &stable);
        let unsaved = Keeper::new(store.record_with(Some(&stable.copying_to(ring(&[0, 1, 3])).unwrap())));
        let has_scanned = if planted!(ScansBeforeEnforcing) { &unsaved } else { &store }.due_copy().is_some();
        let fence = Fence::new(&stable, slot(0).disk, 0);
        !(has_scanned && store.check_before(fence).and(store.check_after(fence)).is_ok())
    };
    check(script, Bug::ScansBeforeEnforcing);
}

/// Stores 0 and 1 have not heard of the switch, and still form a quorum for a reader of the old ring. Under the stable
/// version, writes would pass them by.
#[test]
fn switching_lasts_while_an_outdated_reader_can_get_a_quorum() {
    let script = || {
        let copying = first(&[0, 1, 2]).copying_to(ring(&[3, 4, 5])).unwrap();
        let switching = copying.advanced().unwrap();
        let ends_with_lagging = |lagging: usize| {
            let store = |number| keeper(number, if number < lagging { &copying } else { &switching });
            let notices = Notices((0..6).map(|number| (name(number), store(number).notice(false))).collect());
            due_successor(&switching, &notices).is_some()
        };
        !ends_with_lagging(2) && ends_with_lagging(1)
    };
    check(script, Bug::EndsSwitchingAtOnce);
}

/// Without data, the old ring has copied at once. The new one would have to decide the next version.
#[test]
fn a_change_to_stores_that_are_dead_can_still_be_abandoned() {
    let script = || {
        let copying = first(&[0, 1, 2]).copying_to(ring(&[3, 4, 5])).unwrap();
        let notice = |number| {
            let mut keeper = keeper(number, &copying);
            keeper.handle_copied(copying.version());
            adopt(&mut keeper, &copying);
            (name(number), keeper.notice(false))
        };
        let next =
            |up: usize| due_successor(&copying, &Notices((0..up).map(notice).collect())).map(|next| next.phase());
        (next(4), next(5)) == (None, Some(Phase::Switching))
    };
    check(script, Bug::SwitchesToSilentRing);
}

/// Stores 0 and 1 have a write. No disk gains its key, so the copy sends nothing.
#[test]
fn a_smaller_ring_never_leaves_a_quorum_of_owners_that_have_missed_a_write() {
    let script = || {
        let Ok(copying) = first(&[0, 1, 2]).copying_to(ring(&[2])) else { return true };
        let mut holders = vec![slot(0).disk, slot(1).disk];
        holders.extend(copying.copy_targets(slot(0).disk, 0).iter().map(|target| target.disk));
        let switching = copying.advanced().unwrap();
        let read = switching.route(0, Access::Read);
        read.targets.iter().filter(|(owner, _)| !holders.contains(&owner.disk)).count() < read.needed[0]
    };
    check(script, Bug::LetsOwnersFall);
}

#[test]
fn a_disk_keeps_its_name() {
    let script = || {
        let file = keeper(0, &first(&[0, 1, 2])).saved().encode();
        Record::decode_for(&name(0), &file).is_ok() && Record::decode_for(&name(1), &file).is_err()
    };
    check(script, Bug::TakesAnyName);
}

/// The other layout lacks the store, which would delete everything under it.
#[test]
fn a_store_never_adopts_a_layout_that_was_created_separately() {
    let script = || {
        let other = Layout::first(LayoutId::new(8), 3, ring(&[3, 4, 5])).unwrap();
        let mut store = keeper(0, &first(&[0, 1, 2]));
        adopt(&mut store, &other.copying_to(ring(&[3, 4, 6])).unwrap().abandoned());
        store.begin_deletion().is_none()
    };
    check(script, Bug::AdoptsAnotherId);
}

/// A proposer dies while its requests for votes are under way. Its successor begins with the same round, and proposes
/// something else. Then the old requests arrive, and another member looks for the outcome.
#[test]
fn a_restarted_proposer_does_not_share_a_ballot_with_its_predecessor() {
    let script = || {
        let base = first(&[0, 1, 2]);
        let mut keepers = [0, 1, 2].map(|number| keeper(number, &base));
        let begin = |round, life, newcomer| {
            let value = base.copying_to(ring(&[0, 1, newcomer])).unwrap();
            let life = Life::from_raw(if planted!(BallotLacksLife) { 0 } else { life });
            Round::new(Proposal { base: Some(base.clone()), value }, Ballot { round, node: name(9), life })
        };
        let decide = |mut round: Round, keepers: &mut [Keeper]| {
            assert_eq!(poll(&mut round, keepers, &[0, 1]), Some(Step::AskForVotes));
            poll(&mut round, keepers, &[0, 1]).unwrap()
        };
        let mut of_dead = begin(1, 1, 3);
        assert_eq!(poll(&mut of_dead, &mut keepers, &[0, 1]), Some(Step::AskForVotes));
        let decided = decide(begin(1, 2, 4), &mut keepers);
        poll(&mut of_dead, &mut keepers, &[0, 1]);
        decide(begin(2, 3, 5), &mut keepers) == decided
    };
    check(script, Bug::BallotLacksLife);
}

/// A change is decided, and the only member that knew it dies. The operator has seen it succeed, and asks for nothing more.
#[test]
fn acceptors_find_an_outcome_that_died_with_its_proposer() {
    let script = || {
        let base = first(&[0, 1, 2]);
        let mut keepers = [0, 1, 2].map(|number| keeper(number, &base));
        let value = base.copying_to(ring(&[0, 1, 3])).unwrap();
        let ballot = |round| Ballot { round, node: name(9), life: Life::from_raw(1) };
        let decide = |mut round: Round, keepers: &mut [Keeper], reached| {
            poll(&mut round, keepers, reached);
            poll(&mut round, keepers, reached)
        };
        let decided = decide(Round::new(Proposal { base: Some(base), value }, ballot(1)), &mut keepers, &[0, 1]);
        let resumed = keepers[1].due_proposal(&Notices::default());
        resumed.is_some_and(|proposal| decide(Round::new(proposal, ballot(2)), &mut keepers, &[1, 2]) == decided)
    };
    check(script, Bug::NeverResumesVote);
}

#[test]
fn a_new_store_that_is_down_is_named_if_switching_needs_its_vote() {
    let switching = first(&[0]).copying_to(ring(&[1])).unwrap().advanced().unwrap();
    let notice = |number| (name(number), keeper(number, &switching).notice(false));
    assert_eq!(obstacles(&switching, &Notices([notice(0)].into())), ["s1 is down"]);
    assert_eq!(obstacles(&switching, &Notices([notice(0), notice(1)].into())), [""; 0]);
}
