//! What an operator does: look at the layout, create it, change it, and abandon a change.

use std::time::Duration;

use cluster_manager::NodeId;
use cluster_manager::gossip::internal::ZONE_KEY;
use cluster_manager::internal::PLACE_KEY;
use cluster_manager::pool::internal::deadline_after;
use tokio::time::{Instant, sleep, timeout_at};

use crate::control::CONFLICT;
use crate::error::ChangeError;
use crate::fetch::announcing_newer;
use crate::node::{Member, Node};
use crate::proposer::Proposer;
use crate::protocol::agreement::Proposal;
use crate::protocol::change::{Candidate, Candidates, Change, FirstLayout, Plan};
use crate::protocol::id::LayoutId;
use crate::protocol::layout::{Layout, Phase};
use crate::protocol::notice::Notice;
use crate::protocol::progress::Status;
use crate::replicas::Replicas;

/// How often a command looks whether its stores and their metadata have arrived.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

const NOT_JOINED: &str = "this node is not in touch with its cluster, and may not know the layout: see its health";

/// # Managing the layout
/// Any member can do this, whether or not it is a store. A client cannot.
impl Replicas {
    /// The layout and each store's progress. If a store announces a newer layout, this waits up to `timeout` for it.
    ///
    /// # Errors
    /// The caller is a client, or the node has stopped.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn status(&self, timeout: Duration) -> Result<Status, ChangeError> {
        let command = Command::begin(&self.node, timeout)?;
        Ok(Status::new(command.newest().await, &self.node.notices()))
    }

    /// Declares the first layout. All its stores must be up, and it waits up to `timeout` for them. It moves and deletes
    /// nothing.
    ///
    /// Do this once, and never at each start: two creations that have no store in common can both succeed.
    ///
    /// # Errors
    /// A store has a layout already, or does not vote in time. See [`ChangeError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the layout may still be created.
    pub async fn create(&self, first: &FirstLayout, timeout: Duration) -> Result<Layout, ChangeError> {
        let command = Command::begin(&self.node, timeout)?;
        command.newest().await;
        command.check_none_exists()?;
        let candidates = command.candidates(first.stores.iter().map(|store| &store.name)).await?;
        command.check_none_exists()?;
        let id = LayoutId::new(self.node.random().get());
        let value = first.resolve(id, &candidates).map_err(ChangeError::Invalid)?;
        command.propose(Proposal { base: None, value }).await
    }

    /// Works out what a change would do, and changes nothing. It waits up to `timeout` for the stores that are to join.
    ///
    /// # Errors
    /// The layout is not stable, a store that is to join is down, or the ring would be invalid. No change may lower the
    /// number of a key's owners.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn plan(&self, change: &Change, timeout: Duration) -> Result<Plan, ChangeError> {
        let command = Command::begin(&self.node, timeout)?;
        let layout = command.stable().await?;
        let candidates = command.candidates(change.newcomers()).await?;
        Ok(Plan::of(&change.resolve(&layout, &candidates).map_err(ChangeError::Invalid)?))
    }

    /// Begins the planned change, once the stores of its ring have finished deleting. The stores then carry it through by
    /// themselves. It finishes if every key keeps a quorum in both rings, and the stores that gain keys are up.
    ///
    /// # Errors
    /// The layout has changed since the plan was made, or too few stores vote in time. See [`ChangeError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still begin.
    pub async fn apply(&self, plan: &Plan, timeout: Duration) -> Result<Layout, ChangeError> {
        let command = Command::begin(&self.node, timeout)?;
        let layout = command.layout_from(plan.version).await?;
        if (layout.id(), layout.version(), layout.phase()) != (plan.id, plan.version, Phase::Stable) {
            let (planned, present) = (plan.version, layout.version());
            return Err(ChangeError::Conflict(format!(
                "the plan is for version {planned} of {}, but the layout is version {present} of {}: plan again",
                plan.id,
                layout.id()
            )));
        }
        let value = layout.copying_to(plan.ring.clone()).map_err(ChangeError::Invalid)?;
        command.await_deletions(&value).await?;
        command.propose(Proposal { base: Some(layout), value }).await
    }

    /// Gives up the change that is copying under this [version](Layout::version), and returns to the old ring.
    ///
    /// # Errors
    /// The layout is not copying under this version, or too few stores vote in time. See [`ChangeError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be abandoned.
    pub async fn abandon(&self, version: u64, timeout: Duration) -> Result<Layout, ChangeError> {
        let command = Command::begin(&self.node, timeout)?;
        let layout = command.layout_from(version).await?;
        let refusal = match layout.phase() {
            Phase::Copying if layout.version() != version => "another version is copying: look at the layout again",
            Phase::Copying => return command.propose(Proposal { value: layout.abandoned(), base: Some(layout) }).await,
            Phase::Stable => "the layout is stable, so there is no change to abandon",
            Phase::Switching => {
                "the change is switching, and can no longer be abandoned: let it finish, and change back"
            }
        };
        Err(ChangeError::Conflict(refusal.to_owned()))
    }

    /// Fails if no member has one of these names after `timeout`. A member that is slow to become a store passes.
    pub(crate) async fn check_names(
        &self,
        names: impl Iterator<Item = &NodeId>,
        timeout: Duration,
    ) -> Result<(), ChangeError> {
        let command = Command::begin(&self.node, timeout)?;
        let cluster = &command.member.cluster;
        let is_unknown = |name: &&NodeId| cluster.upgrade().is_some_and(|it| it.member(name.as_str()).is_none());
        let mut unknown: Vec<&NodeId> = names.collect();
        loop {
            unknown.retain(is_unknown);
            match unknown.first() {
                Some(_) if Instant::now() < command.deadline => sleep(LOOK_INTERVAL).await,
                Some(name) if self.node.has_caught_up() => return command.candidate(name).map(drop),
                _ => return Ok(()),
            }
        }
    }
}

struct Command<'a> {
    node: &'a Node,
    member: &'a Member,
    deadline: Instant,
}

impl<'a> Command<'a> {
    fn begin(node: &'a Node, timeout: Duration) -> Result<Self, ChangeError> {
        let member = node.member().ok_or(ChangeError::NotAMember)?;
        if node.stopped.is_cancelled() {
            return Err(ChangeError::Stopped);
        }
        Ok(Self { node, member, deadline: deadline_after(Instant::now(), timeout) })
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        let _in_time = timeout_at(self.deadline, self.node.until(|| holds().then_some(()))).await;
    }

    async fn newest(&self) -> Option<Layout> {
        let is_informed = || self.node.has_caught_up() || self.node.layout().is_some();
        self.until(|| is_informed() && announcing_newer(self.node).is_empty()).await;
        self.node.layout()
    }

    async fn layout(&self) -> Result<Layout, ChangeError> {
        self.newest().await.ok_or_else(|| match self.node.notices().ids().len() {
            0 if !self.node.has_caught_up() => ChangeError::Unavailable(NOT_JOINED.to_owned()),
            0 => ChangeError::Conflict("no store that is up has a layout: start the stores, or create one".to_owned()),
            1 => ChangeError::Unavailable("the layout could not be fetched from its stores: try again".to_owned()),
            _ => ChangeError::Conflict(CONFLICT.to_owned()),
        })
    }

    /// A plan may come from a member that is ahead of this one.
    async fn layout_from(&self, version: u64) -> Result<Layout, ChangeError> {
        if self.node.version() < version {
            let _in_time = timeout_at(self.deadline, self.node.catch_up(version - 1)).await;
        }
        self.layout().await
    }

    async fn stable(&self) -> Result<Layout, ChangeError> {
        let layout = self.layout().await?;
        match layout.phase() {
            Phase::Stable => Ok(layout),
            phase => Err(ChangeError::Conflict(format!("another change is {phase}: wait until the layout is stable"))),
        }
    }

    fn check_none_exists(&self) -> Result<(), ChangeError> {
        let id = self.node.layout().map(|layout| layout.id()).or_else(|| self.node.notices().ids().pop_first());
        let exists = |id| {
            ChangeError::Conflict(format!("the layout {id} exists already: change it with `cluster layout apply`"))
        };
        match id {
            Some(id) => Err(exists(id)),
            None if self.node.has_caught_up() => Ok(()),
            None => Err(ChangeError::Unavailable(NOT_JOINED.to_owned())),
        }
    }

    async fn candidates<'n>(&self, names: impl Iterator<Item = &'n NodeId>) -> Result<Candidates, ChangeError> {
        let names = Vec::from_iter(names);
        loop {
            let found: Result<_, _> = names.iter().map(|name| Ok(((*name).clone(), self.candidate(name)?))).collect();
            match found {
                Err(ChangeError::Unavailable(_)) if Instant::now() + LOOK_INTERVAL < self.deadline => {}
                found => return found,
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    fn candidate(&self, name: &NodeId) -> Result<Candidate, ChangeError> {
        let cluster = self.member.cluster.upgrade().ok_or(ChangeError::Stopped)?;
        let member = cluster.member(name.as_str()).filter(|member| member.state.is_live() && member.metadata_arrived);
        let notices = self.node.notices();
        let unknown = |what: &str| {
            let stores = Vec::from_iter(notices.0.keys().map(NodeId::as_str)).join(", ");
            ChangeError::Unavailable(format!("{name} is {what} (the stores that are up: {stores})"))
        };
        let member = member.ok_or_else(|| unknown("not a live member: check the name, and start the store"))?;
        let notice =
            notices.0.get(name).ok_or_else(|| unknown("a member, but no store: it must call `Replicas::store`"))?;
        if let Some((own, known)) = notice.id.zip(self.node.layout()).filter(|(own, known)| *own != known.id()) {
            let known = known.id();
            return Err(ChangeError::Conflict(format!(
                "{name} has the layout {own}, not {known}: give it an empty disk"
            )));
        }
        let value = |key| member.metadata.value(key).map(str::to_owned);
        Ok(Candidate { disk: notice.disk, zone: value(ZONE_KEY), place: value(PLACE_KEY) })
    }

    /// A store refuses the keys that it is deleting, so it would hold up the writes and copies that return them.
    async fn await_deletions(&self, next: &Layout) -> Result<(), ChangeError> {
        // One that has not announced the stable version may have begun to delete under it.
        let may_delete =
            |notice: &Notice| notice.is_deleting || (notice.version < next.version() - 1 && !notice.is_failing);
        let busy = || {
            let notices = self.node.notices();
            next.last_ring().stores().iter().find(|store| notices.of(next, store).is_some_and(may_delete))
        };
        self.until(|| busy().is_none()).await;
        busy().map_or(Ok(()), |store| {
            let name = &store.name;
            Err(ChangeError::Unavailable(format!(
                "{name} is still deleting, or lacks the present layout: try again later"
            )))
        })
    }

    async fn propose(&self, proposal: Proposal) -> Result<Layout, ChangeError> {
        let wanted = proposal.value.clone();
        let mut proposer = Proposer::new(self.node, self.member, proposal);
        let outcome = timeout_at(self.deadline, self.node.stopped.run_until_cancelled(proposer.decide())).await;
        let Proposer { has_asked_for_votes, taken_over, obstacle, .. } = proposer;
        let learnt = || self.node.layout().filter(|layout| layout.version() >= wanted.version());
        match outcome.ok().flatten().or_else(learnt) {
            Some(layout) if (layout.last_ring(), layout.replicas()) == (wanted.last_ring(), wanted.replicas()) => {
                Ok(layout)
            }
            Some(layout) => Err(ChangeError::Conflict(format!(
                "another proposal came first, and version {} is {}: look at the layout before you try again",
                layout.version(),
                layout.phase()
            ))),
            None if let Some(earlier) = taken_over.filter(|earlier| earlier.ring() != wanted.ring()) => {
                let names = Vec::from_iter(earlier.stores().map(|store| store.name.as_str())).join(", ");
                Err(ChangeError::Conflict(format!(
                    "an earlier creation with {names} is unfinished ({obstacle}). Start those stores with their disks. If \
                     one is lost, stop them all, remove their layout files, and create again"
                )))
            }
            None if has_asked_for_votes => Err(ChangeError::Undecided(format!(
                "too few stores have voted in time ({obstacle}). It may still take effect, so look at the layout"
            ))),
            None => Err(ChangeError::Unavailable(format!(
                "too few stores can vote ({obstacle}). Nothing was changed: try again when they are up"
            ))),
        }
    }
}
