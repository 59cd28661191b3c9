//! One leader for each name: running a job on exactly one node, and finding that node.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_lease::{NAME_LEN_MAX, Name, Recovery, RecoveryError, Roster};
use cluster_types::NodeId;

use super::Cluster;
use crate::services::leading::{Candidacy, LeadError, Leader, Leading, Mode, Term};

/// How often within the failure timeout a single attempt checks whether it has a majority to wait for.
const QUORUM_CHECKS: u32 = 4;

/// The changes of a name's leader. A slow reader skips to the latest. This does not keep the node alive.
#[derive(Debug)]
#[must_use = "nothing happens unless it is read"]
pub struct LeaderWatch {
    leading: Arc<Leading>,
    name: String,
    known: Option<Leader>,
}

impl LeaderWatch {
    /// Waits until the leader is another than the one last returned, at first none. `None` means that none is known.
    ///
    /// # Errors
    /// [`LeadError::Stopped`], once the node shuts down.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn changed(&mut self) -> Result<Option<Leader>, LeadError> {
        self.known = self.leading.other_leader(&self.name, self.known.as_ref()).await?;
        Ok(self.known.clone())
    }
}

/// # Leaders and locks
impl Cluster {
    /// Runs `job` whenever this node leads `name`, by the rules of [`lead`](Self::lead). Any member may call it: it finds
    /// the members that were given a roster, and they grant the lease. While there are none, it waits, and
    /// [`health`](Self::health) says so.
    ///
    /// A change of the roster ends every lease. This call then drops the job, and starts it again when this node is
    /// next elected. If the job instead returns when [`Term::stopping`] completes, this call returns too. Call it again
    /// if [`Term::stop_reason`] was `RosterChange`.
    ///
    /// # Errors
    /// The name is invalid, or the node shuts down.
    ///
    /// # Cancel safety
    /// As [`lead`](Self::lead).
    #[doc(alias = "lock")]
    pub async fn hold<F: Future>(&self, name: &str, job: impl FnMut(Term) -> F) -> Result<F::Output, LeadError> {
        self.run_in_terms(checked(name)?, Mode::Wait, job).await
    }

    /// As [`hold`](Self::hold), but it does not wait for a name that is taken, and runs `job` at most once. The voters'
    /// answer usually takes a round trip, and at most one failure timeout.
    ///
    /// # Errors
    /// Those of `hold`, and [`Taken`](LeadError::Taken), [`NoQuorum`](LeadError::NoQuorum) or
    /// [`Expired`](LeadError::Expired).
    ///
    /// # Cancel safety
    /// As [`lead`](Self::lead).
    #[doc(alias = "try_lock")]
    pub async fn try_hold<F: Future>(&self, name: &str, job: impl FnOnce(Term) -> F) -> Result<F::Output, LeadError> {
        let candidacy = Candidacy::new(&self.0.held.leading, checked(name)?, Mode::Try)?;
        let patience = self.0.held.config.swim.budget.total() / QUORUM_CHECKS;
        let mut checks = 0;
        loop {
            if let Ok(tenure) = tokio::time::timeout(patience, candidacy.elected()).await {
                return tenure?.run(job).await.ok_or(LeadError::Expired);
            }
            checks += 1;
            let quorum = self.health().await.quorum.unwrap_or_default();
            if !quorum.has_majority() || checks == QUORUM_CHECKS {
                return Err(LeadError::NoQuorum { missing: quorum.missing });
            }
        }
    }

    /// Runs `job` whenever this node leads `name`, and returns its result once it completes. Of all callers with this
    /// name, on all nodes, at most one has a valid [`Term`] at any time.
    ///
    /// A leader needs a lease from a majority of the roster, and stays until its job completes, its node shuts down, it
    /// loses that majority or the roster changes. In the last three cases the job's future is dropped; one that waits for
    /// [`Term::stopping`] may finish first, while its term is valid. If the node is elected again, `job` is called
    /// again. The name is handed over as soon as the future has ended, and waiters take turns.
    ///
    /// A leader that crashes or is cut off is replaced after the failure timeout (6.3 s in `lan`). So is one whose task
    /// has not run for that long, because it blocks or its runtime hangs. A job that awaits keeps its term however long
    /// it takes.
    ///
    /// The first election needs every voter, and a voter grants nothing for one failure timeout after its start.
    /// [`health`](Self::health) says which voters are missing or have another roster. `docs/dev/leases.md` lists
    /// the assumptions.
    ///
    /// After all voters have lost their state files, the next election needs every voter too. A change of roster
    /// ends all terms that the voters have granted, and so does raising the voters' `pause`.
    ///
    /// ```
    /// use cluster_manager::leaders::{Leader, LeaderWatch};
    /// use cluster_manager::lease::RosterError;
    /// use cluster_manager::{Cluster, LeadError, Roster, Term};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
    /// let roster: Result<Roster, RosterError> = "a".parse();
    /// let job = |term: Term| {
    ///     let mut leaders: LeaderWatch = cluster.watch_leader("backup");
    ///     async move {
    ///         let leader: Option<Leader> = leaders.changed().await?;
    ///         assert!(term.is_valid() && leader.is_some_and(|leader| leader.token == term.token()));
    ///         Ok::<_, LeadError>("done")
    ///     }
    /// };
    /// assert_eq!(cluster.lead("backup", &roster?, job).await??, "done");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The name is invalid, the roster lacks this node or is not the one that the node has, the node has
    /// [no state file](LeadError::NoStateFile), or it shuts down. A job that completes after it was asked to stop still
    /// returns its result: [`Term::stop_reason`] tells it whether to call `lead` again.
    ///
    /// # Cancel safety
    /// Safe: dropping the future drops the job, and then hands the name over.
    #[doc(alias = "leader election")]
    pub async fn lead<F: Future>(
        &self,
        name: &str,
        roster: &Roster,
        job: impl FnMut(Term) -> F,
    ) -> Result<F::Output, LeadError> {
        let name = checked(name)?;
        if !roster.contains(self.node()) {
            return Err(LeadError::NotAVoter { node: self.node().clone(), roster: roster.clone() });
        }
        self.0.held.leading.expect_roster(roster)?;
        self.run_in_terms(name, Mode::AsVoter, job).await
    }

    async fn run_in_terms<F: Future>(
        &self,
        name: Name,
        mode: Mode,
        mut job: impl FnMut(Term) -> F,
    ) -> Result<F::Output, LeadError> {
        let candidacy = Candidacy::new(&self.0.held.leading, name, mode)?;
        loop {
            if let Some(output) = candidacy.elected().await?.run(&mut job).await {
                return Ok(output);
            }
        }
    }

    /// This node's term for a name, while its job runs and the term is valid. For handlers that only the leader serves.
    #[must_use]
    pub fn term_of(&self, name: &str) -> Option<Term> {
        self.0.held.leading.term_of(name)
    }

    /// The leader of a name, as far as this node knows: a hint where to send work, which the leader checks with
    /// [`term_of`](Self::term_of). Voters know it at once, and other members when the leader's announcement arrives.
    #[must_use]
    pub fn leader_of(&self, name: &str) -> Option<Leader> {
        self.0.held.leading.leader_of(name)
    }

    /// Follows [`leader_of`](Self::leader_of).
    pub fn watch_leader(&self, name: &str) -> LeaderWatch {
        LeaderWatch { leading: Arc::clone(&self.0.held.leading), name: name.to_owned(), known: None }
    }

    /// All names that have a leader; see [`leader_of`](Self::leader_of).
    #[must_use]
    pub fn leaders(&self) -> BTreeMap<String, Leader> {
        self.0.held.leading.leaders()
    }
}

/// # Voters
impl Cluster {
    /// Gives this node another roster. It comes into force when all its voters and a majority of the present ones have
    /// it; until then the present one goes on, and [`health`](Self::health) says so. The change ends all terms, and
    /// running calls of [`lead`](Self::lead) go on under the new roster, unless their jobs return or it lacks this
    /// node. Change the node's settings, too, for its next start.
    ///
    /// # Errors
    /// The roster names this node, which has [no state file](LeadError::NoStateFile).
    pub fn set_roster(&self, roster: Roster) -> Result<(), LeadError> {
        self.0.held.leading.set_roster(roster)
    }

    /// The roster that this node was given: by its [settings](crate::ClusterConfig::roster), by the first
    /// [`lead`](Self::lead) or by [`set_roster`](Self::set_roster).
    #[must_use]
    pub fn roster(&self) -> Option<Roster> {
        self.0.held.leading.roster()
    }

    /// Brings `roster` into force after a majority of the voters is lost for good. Call it on one voter of the new
    /// roster while all of them run. It takes one failure timeout, in which the last terms run out.
    ///
    /// The caller vouches that the voters in `stopped` do not run: if they are only cut off, there will be two leaders.
    /// New tokens are above this node's wall clock in microseconds, and above `token_floor`, which should be the highest
    /// token that a store has seen. `docs/operations/voters.md` has the steps.
    ///
    /// # Errors
    /// A majority still answers, a missing voter is not in `stopped`, or a new voter cannot take part.
    ///
    /// # Cancel safety
    /// Dropping the future ends the recovery, unless the roster has already come into force.
    pub async fn recover_roster(
        &self,
        roster: Roster,
        stopped: &[NodeId],
        token_floor: Option<u64>,
    ) -> Result<(), RecoveryError> {
        let mut order = Recovery::new(roster, stopped.iter().cloned());
        order.token_floor = token_floor;
        self.0.held.leading.recover(order).await
    }
}

pub(super) fn checked(name: &str) -> Result<Name, LeadError> {
    if name.is_empty() || name.len() > NAME_LEN_MAX || name.contains(char::is_control) {
        return Err(LeadError::Name { name: name.chars().take(NAME_LEN_MAX).collect() });
    }
    Ok(name.into())
}
