//! Where a group's terms come from: the voters, or an arbiter of its own. Nothing above this file knows which.

use std::sync::Arc;

use cluster_manager::internal::shards::{Access, Arbiter, Grant, Succession};
use cluster_manager::lease::Part;
use cluster_manager::{LeadError, Term};

use crate::filter::PolledArbiter;
use crate::group::Group;

pub(crate) struct Terms {
    group: Arc<Group>,
    /// `None` stands for the voters.
    arbiter: Option<Arc<dyn Arbiter>>,
}

impl Terms {
    pub(crate) const fn new(group: Arc<Group>, arbiter: Option<Arc<dyn Arbiter>>) -> Self {
        Self { group, arbiter }
    }

    /// Waits for one term of a shard, and runs `job` in it. `None` means that the term ended first.
    pub(crate) async fn hold<F: Future>(
        &self,
        shard: u32,
        job: impl FnOnce(Term) -> F,
    ) -> Result<Option<F::Output>, LeadError> {
        let (group, layout) = (&self.group, self.group.layout());
        let Some(arbiter) = &self.arbiter else { return group.host.hold(layout, shard, job).await };
        let Grant { session, token, hold: _hold } = arbiter.claim(shard).await.ok_or(LeadError::Stopped)?;
        Ok(session.run(Part { group: &group.name, layout, index: shard }.name(), token, job).await)
    }

    /// Lets this node's next term of a shard follow the one with this token, for as long as the result lives.
    pub(crate) fn precedence(&self, shard: u32, token: u64) -> Box<dyn Succession> {
        match &self.arbiter {
            Some(arbiter) => arbiter.precedence(shard, token),
            None => Box::new(self.group.host.precedence(self.group.layout(), shard)),
        }
    }

    /// Whether claims are granted in their order. An arbiter grants whichever arrives while the shard is free.
    pub(crate) const fn has_queue(&self) -> bool {
        self.arbiter.is_none()
    }

    pub(crate) fn access(&self) -> Access {
        match &self.arbiter {
            Some(arbiter) => arbiter.access(),
            None if self.group.host.has_quorum() => Access::Granted,
            None => Access::Silent("no majority of the voters grants it leases: see its health".into()),
        }
    }

    pub(crate) fn why_ended(&self) -> String {
        match self.arbiter.as_ref().map(|arbiter| arbiter.access()) {
            Some(Access::Silent(why) | Access::Refused(why)) => why,
            Some(Access::Granted) => "its term has ended, because it was not renewed in time".into(),
            None => "its lease ran out, because no majority of the voters renewed it or this node was paused".into(),
        }
    }

    /// Whether the arbiter withholds all terms. It logs that once, which no shard needs to repeat.
    pub(crate) fn is_outage_logged(&self) -> bool {
        self.arbiter.as_ref().is_some_and(|arbiter| arbiter.access() != Access::Granted)
    }

    /// Tells the group which members count. With voters, those are all that announce it.
    pub(crate) fn count_servers(&self, is_draining: bool) {
        match &self.arbiter {
            Some(arbiter) if is_draining => self.group.set_filter(PolledArbiter(Arc::clone(arbiter))),
            Some(arbiter) => self.group.count_only(arbiter.servers()),
            None => self.group.count_only(None),
        }
    }

    /// Completes when the servers or this node's access may have changed.
    pub(crate) async fn changed(&self) {
        match &self.arbiter {
            Some(arbiter) => arbiter.changed().notified().await,
            None => std::future::pending().await,
        }
    }
}
