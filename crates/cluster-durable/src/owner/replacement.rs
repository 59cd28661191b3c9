//! Notices that the store no longer has the group that this node has opened, as after a restore during its pause.
//!
//! Only this node's own store decides that. If it has withdrawn this very group, and has another under its name, this node
//! gives way to the nodes that have opened that one. Otherwise the node only becomes unready: its URL may have come to
//! lead to another database, whose nodes must stay out. Both end if the group comes back, as after `undo-move`.
//!
//! An owner's calls fail once its group is gone, and it then loses its shards. So a node that has shards asks nothing,
//! unless a member announces another origin.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::context::GroupContext;
use super::health::monitor::Problem;
use crate::store::calls::bounded;

const INTERVAL: Duration = Duration::from_secs(1);

/// The further pause after the store has shown the group, since a node may have no shards for good.
const REST: Duration = Duration::from_secs(4);

const REPLACED: &str = "this node serves nothing, because its store has replaced the group since the node opened it, as a \
                        restore or a change of shards does: restart the node";
const GONE: &str = "this node serves nothing, because the group has been moved or removed since the node opened it, or its \
                    URL leads to another database: see `cluster-durable groups`, and restart the node with the right store";

pub(super) async fn run(group: Arc<GroupContext>) {
    let GroupContext { database, monitor, shards, .. } = &*group;
    let mut problem = None;
    loop {
        sleep(INTERVAL).await;
        if problem.is_none() && !shards.is_empty() && !database.identity.has_rival() {
            continue;
        }
        // A failure says nothing of the group, and the calls that serve it report an outage. Calls that hang take up the
        // store's workers, which the other servers need.
        if !database.is_silent()
            && let Ok(found) = find_problem(&group).await
        {
            problem = found;
            database.identity.set_replaced(problem == Some(REPLACED));
        }
        match problem {
            Some(problem) => monitor.report(Problem::GroupReplaced, problem),
            None => sleep(REST).await,
        }
    }
}

async fn find_problem(GroupContext { address, database, .. }: &GroupContext) -> io::Result<Option<&'static str>> {
    let (store, own) = (database.store(), database.group());
    Ok(match bounded(store.find(&address.name)).await? {
        Some((stored, _)) if stored == own => None,
        Some(_) if bounded(store.has_withdrawn_group(own)).await? => Some(REPLACED),
        _ => Some(GONE),
    })
}
