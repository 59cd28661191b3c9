//! The one writer of the layout file, which adopts layouts and answers motions, and the store's own proposals.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

use super::file::LayoutFile;
use super::state::{RETRY_MIN, State, Work};
use crate::node::Polled;
use crate::proposer::Proposer;
use crate::protocol::record::Record;

/// How long an acceptor leaves a vote to its proposer, before it proposes the vote itself.
const RESUME_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn keep_file(state: Arc<State>, file: LayoutFile, mut motions: mpsc::Receiver<Polled>) {
    let unsaved = || {
        let known = state.node.layout();
        let keeper = state.keeper.read();
        Some(keeper.record_with(known.as_ref())).filter(|record| record != keeper.saved())
    };
    loop {
        tokio::select! {
            biased;
            record = state.until(unsaved) => {
                let Some(record) = record else { return };
                if let Err(reason) = save(&state, &file, record).await {
                    state.stopping.run_until_cancelled(sleep(RETRY_MIN)).await;
                    while let Ok((_, answer_to)) = motions.try_recv() {
                        let _unheard = answer_to.send(Err(reason.clone()));
                    }
                }
            }
            Some((motion, answer_to)) = motions.recv() => {
                if let Some(base) = motion.base.as_ref().filter(|_| motion.disk == state.disk) {
                    state.node.learn(base);
                }
                let (record, answer) = state.keeper.read().consider(motion);
                let _unheard = answer_to.send(save(&state, &file, record).await.map(|()| answer));
            }
        }
    }
}

async fn save(state: &State, file: &LayoutFile, record: Record) -> Result<(), String> {
    if record == *state.keeper.read().saved() {
        return Ok(());
    }
    let outcome = file.save(&record).await;
    if outcome.is_ok() {
        state.update(|keeper| keeper.handle_saved(record));
    }
    state.report(Work::File, outcome.clone().err());
    outcome
}

pub(super) async fn propose(state: Arc<State>) {
    let node = &*state.node;
    let Some(member) = node.member() else { return };
    let due = || {
        let (known, notices) = (node.version(), node.notices());
        let keeper = state.keeper.read();
        let proposal = keeper.due_proposal(&notices).filter(|proposal| known < proposal.value.version())?;
        Some((proposal, keeper.saved().vote.is_some()))
    };
    while let Some((proposal, has_voted)) = state.until(due).await {
        let version = proposal.value.version() - 1;
        let mut proposer = Proposer::new(node, member, proposal);
        let decided = async {
            if has_voted {
                sleep(RESUME_AFTER.mul_f64(1.0 + node.random().fraction(0))).await;
            }
            proposer.pause().await;
            proposer.decide().await;
        };
        // Not only during this version: the proposer tells the other acceptors after this store has learnt the outcome.
        let outdated = async {
            state.during(version, std::future::pending::<()>()).await;
            state.stopping.run_until_cancelled(sleep(RETRY_MIN)).await;
        };
        tokio::select! {
            biased;
            () = decided => {}
            () = outdated => {}
        }
    }
}
