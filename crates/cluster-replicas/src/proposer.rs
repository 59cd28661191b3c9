//! Drives the rounds of a proposal over the network.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::pool::identity::internal::display_chain;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use crate::control::{Control, Response};
use crate::node::{Member, Node};
use crate::protocol::agreement::{Answer, Proposal, Round, Step};
use crate::protocol::layout::Layout;

/// An acceptor writes to its disk before it answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// An acceptor that misses the outcome finds it in the announcements, or proposes its vote again.
const LEARN_TIMEOUT: Duration = Duration::from_millis(500);

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Proposer<'a> {
    node: &'a Node,
    member: &'a Member,
    proposal: Proposal,
    pause: Duration,
    /// Whether acceptors have been asked to vote, so that the proposal may take effect without this proposer.
    pub(crate) has_asked_for_votes: bool,
    /// An earlier first layout, which has to be decided instead.
    pub(crate) taken_over: Option<Layout>,
    /// Why the last round has failed, or what the present one waits for.
    pub(crate) obstacle: String,
}

impl<'a> Proposer<'a> {
    pub(crate) fn new(node: &'a Node, member: &'a Member, proposal: Proposal) -> Self {
        let obstacle = "they have not answered yet".to_owned();
        Self { node, member, proposal, pause: PAUSE_MIN, has_asked_for_votes: false, taken_over: None, obstacle }
    }

    /// A random pause, which grows so that one of several proposers gets through.
    pub(crate) async fn pause(&mut self) {
        tokio::time::sleep(self.pause.mul_f64(0.5 + self.node.random().fraction(0))).await;
        self.pause = PAUSE_MAX.min(2 * self.pause);
    }

    /// Runs rounds until this node knows the successor or a later version, which need not be what was proposed.
    pub(crate) async fn decide(&mut self) -> Layout {
        loop {
            if let Some(layout) = self.node.layout().filter(|layout| layout.supersedes(self.proposal.base.as_ref())) {
                return layout;
            }
            if let Some(layout) = self.round().await {
                return layout;
            }
            self.pause().await;
        }
    }

    async fn round(&mut self) -> Option<Layout> {
        let mut round = Round::new(self.proposal.clone(), self.member.next_ballot());
        loop {
            match self.stage(&mut round).await? {
                Step::AskForVotes => self.has_asked_for_votes = true,
                Step::Decided(layout) => {
                    self.spread(&round, &layout).await;
                    return Some(layout);
                }
                Step::Outbid(higher) => {
                    self.member.round.fetch_max(higher, Ordering::Relaxed);
                    self.obstacle = "another member proposes at the same time".to_owned();
                    return None;
                }
                Step::TakeOver(layout) => {
                    self.taken_over = Some(layout.clone());
                    self.proposal.value = layout;
                    return None;
                }
            }
        }
    }

    /// `None` if too few acceptors have agreed.
    async fn stage(&mut self, round: &mut Round) -> Option<Step> {
        let node = self.node;
        let asked = round.motions().into_iter().map(|(name, motion)| async move {
            let disk = motion.disk;
            let response = Control::Vote(motion).send(node, &name, ANSWER_TIMEOUT).await;
            (name, disk, response)
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut failures = Vec::new();
        while let Some((name, disk, response)) = asked.next().await {
            match response {
                Ok(Response::Answer(answer)) if answer != Answer::Stranger => match round.handle_answer(disk, answer) {
                    Some(step) => return Some(step),
                    None => continue,
                },
                Ok(_) => failures.push(format!("{name} no longer has the disk {disk}, or has another layout")),
                Err(error) => failures.push(display_chain(&error)),
            }
            self.obstacle = failures.join("; ");
        }
        None
    }

    async fn spread(&self, round: &Round, layout: &Layout) {
        let learn = Control::Learn(layout.clone());
        let told = round.acceptors().into_iter().filter(|acceptor| acceptor.name != self.member.name);
        self.node.learn(layout);
        join_all(told.map(|acceptor| learn.send(self.node, &acceptor.name, LEARN_TIMEOUT))).await;
    }
}
