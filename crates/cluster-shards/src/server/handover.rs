//! Both ends of a move.
//!
//! A successor that confirms an offer is bound by it: it goes first in the queue for the lease, and takes the shard even if
//! the assignment has changed meanwhile. It then moves the shard on like any other, so moves may overlap.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::internal::shards::Access;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::{NodeId, StreamOptions};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

use super::custody::{Custody, Saved};
use super::loads::Need;
use super::probation::Verdict;
use super::slots::{Passed, Reservation, Slot, Slots};
use crate::service::Service;
use crate::table::Member;
use crate::wire::{self, Offer, Purpose};

/// The first pause after a refused offer. It doubles, up to the failure timeout.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// How many members are asked to take a shard that cannot wait.
const SUCCESSORS_MAX: usize = 8;

/// The owner's end, in one term.
pub(super) struct Handover<'a, S: Service> {
    pub(super) slots: &'a Slots<S>,
    pub(super) slot: &'a Slot<S>,
    pub(super) token: u64,
}

/// A member that has confirmed an offer.
pub(super) struct Successor<'a> {
    member: Member,
    stream: LinkStream,
    permit: Option<SemaphorePermit<'a>>,
}

enum Refusal {
    /// It kept the offer for a while, but had no permit for the load.
    Busy,
    Other,
}

impl<'a, S: Service> Handover<'a, S> {
    /// Waits until another member is assigned the shard and can load it; `None` if no member wants any.
    pub(super) async fn find_successor(&self) -> Option<Successor<'a>> {
        let is_own = |assigned: &Option<Member>| assigned.as_deref() == Some(&self.slots.group.own);
        loop {
            let assigned = self.slot.until(|state| (!is_own(&state.assigned)).then(|| state.assigned.clone())).await;
            let Some(member) = assigned else {
                let group = &self.slots.group;
                if !group.host.has_drained_server(&group.own) {
                    return None;
                }
                // It takes shards again once it hears that nobody else does.
                timeout(group.pause_budget, self.slot.until(|state| state.assigned.clone())).await.ok()?;
                continue;
            };
            tokio::select! {
                biased;
                () = self.slot.until(|state| (state.assigned.as_ref() != Some(&member)).then_some(())) => {}
                successor = Box::pin(self.keep_offering(&member)) => return Some(successor),
            }
        }
    }

    async fn keep_offering(&self, member: &Member) -> Successor<'a> {
        let group = &self.slots.group;
        let mut pause = PAUSE_MIN;
        loop {
            if !group.table.lock().is_crashing(member) {
                let permit = self.slots.departures.acquire().await.ok();
                match self.offer(member, Purpose::Offer { is_urgent: false, failures: 0 }).await {
                    Ok(successor) => {
                        // From here on it is the owner that takes its time.
                        self.slot.state.lock().refused_since = None;
                        return Successor { permit, ..successor };
                    }
                    Err(Refusal::Busy) => {
                        self.slot.state.lock().refused_since = None;
                        continue;
                    }
                    Err(Refusal::Other) => {}
                }
            }
            self.slot.state.lock().refused_since.get_or_insert_with(Instant::now);
            sleep(pause).await;
            pause = Doubling::new(PAUSE_MIN, group.pause_budget).after(pause);
        }
    }

    async fn offer(&self, member: &Member, purpose: Purpose) -> Result<Successor<'a>, Refusal> {
        let group = &self.slots.group;
        let limit = group.pause_budget / 4;
        let cluster = group.cluster.upgrade().ok_or(Refusal::Other)?;
        let header = wire::header(&purpose);
        let opened = cluster.open_stream(member, group.channel, StreamOptions::new(limit).with_headers(header)).await;
        let mut stream = opened.map_err(|_unreachable| Refusal::Other)?;
        let offer = Offer { fingerprint: group.fingerprint, shard: self.slot.shard, token: self.token };
        let began = Instant::now();
        match timeout(limit, offer.make(&mut stream)).await {
            Ok(Ok(())) => Ok(Successor { member: Arc::clone(member), stream, permit: None }),
            Ok(Err(_dropped)) if began.elapsed() >= limit / 4 => Err(Refusal::Busy),
            _ => Err(Refusal::Other),
        }
    }

    /// Passes the shard to its successor or, if that fails, to another member. `saved` is taken if one has it.
    pub(super) async fn complete(&self, mut successor: Successor<'_>, saved: &mut Option<Saved>) {
        if !self.send(&mut successor, saved).await {
            self.give_away(None, Some(&successor.member), saved).await;
        }
        drop(successor.permit);
    }

    /// Passes a shard that is out of service to any member that takes it. `saved` is taken if one has it.
    pub(super) async fn give_away(
        &self,
        preferred: Option<&NodeId>,
        excluded: Option<&Member>,
        saved: &mut Option<Saved>,
    ) {
        let group = &self.slots.group;
        let failures = saved.as_ref().map_or(0, |saved| saved.failures);
        // A refusal may not last: the member may be about to get terms, or to finish another offer of this shard.
        let last_round = Instant::now() + group.pause_budget / 8;
        let mut pause = PAUSE_MIN;
        loop {
            let mut members = group.table.lock().successors(self.slot.shard, preferred);
            members.retain(|member| Some(member) != excluded);
            let refusing = self.slot.state.lock().refusing().cloned();
            members.sort_by_key(|member| Some(member) == refusing.as_ref());
            for member in members.iter().take(SUCCESSORS_MAX) {
                if let Ok(mut successor) =
                    Box::pin(self.offer(member, Purpose::Offer { is_urgent: true, failures })).await
                    && self.send(&mut successor, saved).await
                {
                    return;
                }
            }
            if members.is_empty() || Instant::now() + pause > last_round {
                return;
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    async fn send(&self, successor: &mut Successor<'_>, saved: &mut Option<Saved>) -> bool {
        let group = &self.slots.group;
        let shard = self.slot.shard;
        let bytes = saved.as_ref().map(|saved| &saved.bytes[..]);
        let sent = wire::send_state(&mut successor.stream, bytes, group.pause_budget / 2).await;
        if let Err(error) = sent {
            tracing::warn!(group = group.name, shard, to = %successor.member, %error, "a shard's successor did not take its state");
            group.host.update_stats(|stats| stats.moves_failed += 1);
            return false;
        }
        self.slots.moves.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(group = group.name, shard, to = %successor.member, "a shard moves");
        group.table.lock().handle_owner(shard, &successor.member);
        self.slot.state.lock().has_successor = true;
        if let Some(saved) = saved.take() {
            saved.release();
        }
        true
    }
}

/// Keeps a slot, and its claim of the lease, while the owner saves.
struct Receiving<S: Service>(Arc<Slot<S>>);

impl<S: Service> Drop for Receiving<S> {
    fn drop(&mut self) {
        self.0.update(|state| state.is_receiving = false);
    }
}

/// The successor's end. Dropping the stream refuses the offer.
pub(super) async fn receive<S: Service>(
    slots: &Slots<S>,
    from: &NodeId,
    is_urgent: bool,
    failures: u8,
    mut stream: LinkStream,
) -> io::Result<()> {
    let group = &slots.group;
    let offer = Offer::read(&mut stream).await?;
    if offer.fingerprint != group.fingerprint || offer.shard >= group.count {
        return Err(io::Error::other("it is of another group"));
    }
    // Half of the time for which the owner waits.
    let limit = group.pause_budget / 8;
    let accepted = timeout(limit, accept(slots, from, offer, is_urgent)).await?;
    let (receiving, reservation) = accepted.map_err(io::Error::other)?;
    let precedence = slots.terms.precedence(offer.shard, offer.token);
    wire::confirm(&mut stream).await?;
    let bytes = wire::read_state(&mut stream).await?;
    // Otherwise the owner's release could reach the voters first, and another member would come between. If the
    // voters are slow, that is only a risk.
    let _in_time = timeout(limit, precedence.secure()).await;
    let passed = Passed {
        token: offer.token,
        saved: bytes.map(|bytes| Saved::new(bytes, failures, Custody::new(group, offer.shard))),
        until: Instant::now() + group.pause_budget,
        from: Some(from.clone()),
        reservation,
        _precedence: precedence,
    };
    receiving.0.update(|state| state.passed = Some(passed));
    drop(receiving);
    wire::confirm(&mut stream).await?;
    stream.shutdown().await
}

async fn accept<S: Service>(
    slots: &Slots<S>,
    from: &NodeId,
    offer: Offer,
    is_urgent: bool,
) -> Result<(Receiving<S>, Option<Reservation>), &'static str> {
    const NOT_WANTED: &str = "it is not assigned to this node";
    let group = &slots.group;
    let mut reservation = None;
    let slot = if is_urgent {
        if !group.table.lock().takes_shards(&group.own) || slots.probation.lock().problem().is_some() {
            return Err("this node takes no shards");
        }
        slots.stand_in(offer.shard).await
    } else {
        slots.wanted(offer.shard).ok_or(NOT_WANTED)?
    };
    if slots.terms.access() != Access::Granted {
        return Err("this node gets no terms");
    }
    if !is_urgent {
        reservation = Some(reserve(slots, from).await?);
    } else if slot.state.lock().load_failed_at.is_some_and(|at| at.elapsed() < group.pause_budget) {
        return Err("this node has just failed to load it");
    }
    slot.update(|state| {
        if !state.is_wanted || state.is_held() || state.is_receiving {
            return Err(NOT_WANTED);
        }
        if state.passed.as_ref().is_some_and(|passed| passed.token >= offer.token) {
            return Err("a later offer has overtaken it");
        }
        state.is_receiving = true;
        state.passed = None;
        Ok(())
    })?;
    Ok((Receiving(slot), reservation))
}

/// Waits until a load could begin.
async fn reserve<S: Service>(slots: &Slots<S>, from: &NodeId) -> Result<Reservation, &'static str> {
    loop {
        let loaded = slots.loaded.notified();
        let is_owner_leaving = !slots.group.table.lock().takes_shards(from);
        let verdict = slots.probation.lock().handle_offer(Instant::now(), is_owner_leaving);
        match verdict {
            Verdict::Accept(trial) => {
                return Ok(Reservation { trial, permit: slots.loads.acquire(Need::Offered, false).await });
            }
            Verdict::Wait(pause) => drop(timeout(pause, loaded).await),
            Verdict::Refuse => return Err("this node has just failed to load a shard"),
        }
    }
}
