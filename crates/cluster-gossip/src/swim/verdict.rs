//! The layer that leads from a missed ping to `failed`. `shared/assessment.rs` decides; this layer gathers its evidence
//! and carries out its decision. `docs/dev/membership.md` has the terms, the rules and their reasons.
//!
//! # A verdict by silence
//!
//! `handle_timeout` in `api/timeouts.rs` drives steps 1, 2 and 5. Paths are relative to `swim/`.
//!
//! 1. **The ping.** In `probe/direct.rs`, `take_turns` calls `start_round` for each subject whose turn has come.
//! 2. **The indirect probe.** In `probe/indirect.rs`, `advance_round` repeats the ping once. At the deadline,
//!    `probe_indirect` asks the linked helpers, which probe in `help` (`probe/helping.rs`). If they are too few,
//!    `dial_helpers` may extend the round once. `fail_round` ends it. If `ProbePolicy::counts`, `advance_rounds` in
//!    `verdict/outcomes.rs` gets it back as `Unanswered`, and calls `accuse`.
//! 3. **The first vote.** In `verdict/voting.rs`, `accuse` calls `cast_vote`, which makes the member a suspect, signs
//!    the vote and tells the suspect. `enter_vote` records the vote, queues it for gossip and schedules step 5. If this
//!    node has heard no member since the round began, the suspicion is unshared, and nothing is sent.
//! 4. **The other votes.** On each node that the vote reaches, `learn_entry` in `exchange/merging.rs` has it checked by
//!    `vet` (`trust/vetting.rs`). `merge_entry` then adopts the suspicion, and `handle_vote` (`verdict/relaying.rs`)
//!    records the vote and passes it on if others need it. An observer whose probe as a helper has failed votes at
//!    once, in `confirm_suspicion`. Any other begins step 1 out of turn, in `probe_accused`.
//! 5. **The wait.** In `verdict/judging.rs`, `judge_suspects` calls `judge`, which gets the time and the `Reason` of the
//!    verdict from `Assessment::due`. Until then, `ping_suspect` pings a linked suspect once a period. A quarter of P
//!    before the verdict, `run_final_check` tries other ways to it, and the verdict waits a probe timeout for answers.
//! 6. **The verdict.** `declare_failed` changes the record with `adopt`, which also queues it for gossip. `publish_with`
//!    emits the `Output::Publish` from which the application learns of it. Both are in `members/adopting.rs`.
//!
//! A sign of life (`note_sign` in `verdict/signs.rs`) ends the round. After step 3 it only restarts the silence, unless
//! the suspicion is unshared. A shared one takes a refutation: the suspect calls `refute` (`trust/refutation.rs`), and
//! each node that adopts the new incarnation drops the votes, in `update_evidence` (`members/adopting.rs`).
//!
//! # The other ways to `failed`
//!
//! | `Reason` | the evidence comes from | what differs in `judge` |
//! |---|---|---|
//! | `Kernel` | `settle_exit_checks` (`verdict/exits.rs`), which calls `cast_vote` | There is no final check, and `declare_ended` gossips the votes. |
//! | `Reported` | `handle_reported_verdict` (`verdict/reported.rs`), called by `merge_entry` | The verdict does not wait for the final check. |
//! | `Alone` | this node's own vote while it is deaf | All live members fail, unshared; see `verdict/isolation.rs`. |
//!
//! Two ways pass `judge` by. `fail_overdue_away` (`members/leaving.rs`) fails a member that is not back in time, and
//! `merge_entry` adopts a vetted verdict at once if that process is not live here.

mod exits;
mod isolation;
mod judging;
mod outcomes;
mod relaying;
pub(super) mod reported;
mod signs;
mod voting;

use super::dissemination::{Gossip, GossipState};
use super::members::{Members, MembersState};
use super::probe::{Prober, ProberState};
use super::shared::Shared;

/// Empty, because votes lie in the members' records. The lower layers do not borrow it, and so cannot make [`Verdicts`].
#[derive(Debug)]
pub(super) struct VerdictsState(());

impl VerdictsState {
    pub(super) const fn new() -> Self {
        Self(())
    }
}

/// Casts votes and reaches verdicts.
#[derive(Debug)]
pub(super) struct Verdicts<'a> {
    pub(super) shared: &'a mut Shared,
    pub(super) _state: &'a VerdictsState,
    pub(super) gossip: &'a mut GossipState,
    pub(super) prober: &'a mut ProberState,
    pub(super) members: &'a mut MembersState,
}

impl Verdicts<'_> {
    const fn gossip(&mut self) -> Gossip<'_> {
        Gossip { shared: self.shared, state: self.gossip }
    }

    const fn prober(&mut self) -> Prober<'_> {
        Prober { shared: self.shared, state: self.prober, gossip: self.gossip }
    }

    const fn members(&mut self) -> Members<'_> {
        Members { shared: self.shared, state: self.members, gossip: self.gossip, prober: self.prober }
    }
}
