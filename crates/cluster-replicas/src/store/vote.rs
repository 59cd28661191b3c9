//! The one writer of the layout file, which adopts layouts and answers motions, and the store's own proposals.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

use super::file::LayoutFile;
use super::state::{RETRY_MIN, State, Work};
use crate::node::Polled;
use crate::proposer::Proposer;
use crate::protocol::keeper::Keeper;
use crate::protocol::record::Record;

/// How long an acceptor leaves a vote to its proposer, before it proposes the vote itself.
const RESUME_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn keep_file(state: Arc<State>, file: LayoutFile, mut motions: mpsc::Receiver<Polled>) {
    let unsaved = || {
        let known = state.node.layout();
        let record = state.keeper.read().record_with(known.as_ref());
        Some(record).filter(|record| needs_write(&state, record))
    };
    while !state.keeper.read().is_lost() {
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

/// After a failure, only another write can show that the disk is repaired.
fn needs_write(state: &State, record: &Record) -> bool {
    state.is_failing(Work::File) || record != state.keeper.read().saved()
}

async fn save(state: &State, file: &LayoutFile, record: Record) -> Result<(), String> {
    if !needs_write(state, &record) {
        return Ok(());
    }
    let outcome = file.save(&record).await;
    match &outcome {
        Ok(()) => state.update(|keeper| keeper.handle_saved(record)),
        Err(unsaved) if unsaved.is_gone => state.update(Keeper::handle_loss),
        Err(_) => {}
    }
    let outcome = outcome.map_err(|unsaved| unsaved.reason);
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
