//! One leader for each name: running a job on exactly one node, and finding that node.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use cluster_failure::lease::{NAME_LEN_MAX, Roster};

use super::Cluster;
use crate::leading::{LeadError, Leader, Leading, Term};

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

impl Cluster {
    /// Runs `job` whenever this node leads `name`, and returns its result once it completes. Of all callers with this
    /// name, on all nodes, at most one has a valid [`Term`] at any time.
    ///
    /// A leader needs a lease from a majority of the roster, and stays until its job completes, its node shuts down, it
    /// loses that majority or the roster changes. In the last three cases the job's future is dropped, unless it waits
    /// for [`Term::stopping`]; if the node is elected again, `job` is called again. The name is handed over as soon as
    /// the future has ended. A leader that hangs, crashes or is cut off is replaced after P (6.3 s in `lan`).
    ///
    /// The first election needs every voter, and a voter grants nothing in its first P. [`health`](Self::health) says
    /// which voters are missing, too old or have another roster. `docs/leases.md` lists the assumptions.
    ///
    /// ```
    /// use cluster_manager::{Cluster, LeadError, Leader, LeaderWatch, Roster, RosterError, Term};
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
    /// The name is invalid, the roster lacks this node or is not the one that the node has, or the node shuts down. A
    /// job that completes after it was asked to stop still returns its result.
    ///
    /// # Cancel safety
    /// Safe: dropping the future drops the job, and then hands the name over.
    pub async fn lead<F: Future>(
        &self,
        name: &str,
        roster: &Roster,
        mut job: impl FnMut(Term) -> F,
    ) -> Result<F::Output, LeadError> {
        if name.is_empty() || name.len() > NAME_LEN_MAX || name.contains(char::is_control) {
            return Err(LeadError::Name { name: name.chars().take(NAME_LEN_MAX).collect() });
        }
        if !roster.contains(self.node()) {
            return Err(LeadError::NotAVoter { node: self.node().clone(), roster: roster.clone() });
        }
        let candidacy = self.0.leading.campaign(name.into(), roster)?;
        loop {
            // Declared first, so that it is dropped after the job.
            let tenure = candidacy.elected().await?;
            if !tenure.term.is_valid() {
                continue;
            }
            let (mut running, mut expelled) = (pin!(job(tenure.term.clone())), pin!(tenure.term.expelled()));
            // Timers stand still while the machine is suspended, so the clock is asked before each step of the job.
            let ended =
                std::future::poll_fn(|cx| match tenure.term.is_valid() && expelled.as_mut().poll(cx).is_pending() {
                    true => running.as_mut().poll(cx).map(Some),
                    false => Poll::Ready(None),
                });
            if let Some(output) = ended.await {
                return Ok(output);
            }
        }
    }

    /// This node's term for a name, while its job runs and the term is valid. For handlers that only the leader serves.
    #[must_use]
    pub fn term_of(&self, name: &str) -> Option<Term> {
        self.0.leading.term_of(name)
    }

    /// The leader of a name, as far as this node knows: a hint where to send work, which the leader checks with
    /// [`term_of`](Self::term_of). Only voters know leaders, from P after their start.
    #[must_use]
    pub fn leader_of(&self, name: &str) -> Option<Leader> {
        self.0.leading.leader_of(name)
    }

    /// All names that have a leader; see [`leader_of`](Self::leader_of).
    #[must_use]
    pub fn leaders(&self) -> BTreeMap<String, Leader> {
        self.0.leading.leaders()
    }

    /// Follows [`leader_of`](Self::leader_of).
    pub fn watch_leader(&self, name: &str) -> LeaderWatch {
        LeaderWatch { leading: Arc::clone(&self.0.leading), name: name.to_owned(), known: None }
    }

    /// The roster that this node was given: by its [settings](crate::ClusterConfig::roster), by the first
    /// [`lead`](Self::lead) or by [`set_roster`](Self::set_roster).
    #[must_use]
    pub fn roster(&self) -> Option<Roster> {
        self.0.leading.roster()
    }

    /// Gives this node another roster. It comes into force when all its voters and a majority of the present ones have
    /// it; until then the present one goes on, and [`health`](Self::health) says so. The change ends all terms, and
    /// running calls of [`lead`](Self::lead) go on under the new roster. Change the node's settings, too, for its next
    /// start.
    pub fn set_roster(&self, roster: Roster) {
        self.0.leading.set_roster(roster);
    }
}
