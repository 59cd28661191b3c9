//! Orders the application to delete the keys that a stable layout gives to other stores.

use std::sync::Arc;

use tokio::time::sleep;

use super::Handoff;
use super::state::{RETRY_MAX, RETRY_MIN, State, Work};

pub(super) async fn run(state: Arc<State>) {
    let mut pause = RETRY_MIN;
    let begin = || {
        let mut keeper = state.keeper.write();
        keeper.begin_deletion().map(|keys| (keys, keeper.saved().version()))
    };
    while let Some((keys, version)) = state.until(begin).await {
        state.announce();
        let outcome = state.hand_off(Handoff::Delete(keys)).await;
        state.update(|keeper| keeper.handle_deletion_end(outcome.is_ok()));
        if let Err(reason) = outcome {
            let text =
                format!("this store cannot delete the keys that it no longer owns, and will try again: {reason}");
            state.report(Work::Deletion, Some(text));
            if state.during(version, sleep(pause)).await.is_some() {
                pause = RETRY_MAX.min(2 * pause);
                continue;
            }
        }
        state.report(Work::Deletion, None);
        pause = RETRY_MIN;
    }
}
