//! Lets a server *yield*, or leave its share of the shards to the others, while the store answers them and not it.
//!
//! A lease does not show that its holder can serve: voters renew it without the store, and a slow store may renew it
//! just often enough. Nor can a server tell alone whether the store is slow for all, in which case no move would help.
//! So it announces that its answers are poor, and each server whose answers are prompt then announces that.
//!
//! A server with shards polls the store anyway. One without probes it, but only while some server's answers are poor.
//! Each server also tries a large call when another's answers turn poor, so that none takes shards that it would fail too.

use std::sync::Arc;
use std::time::Duration;

use cluster_shards::internal::ShardsInternals;
use cluster_sites::planted;
use tokio::time::{Instant, sleep};

use super::context::GroupContext;
use super::health::monitor::Problem;
use crate::wire::appendix::Answers;

/// The time between two decisions, and between two probes. Shorter trouble is not announced.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Since this time, another server's answers have been prompt, and this node's poor.
    Behind(Instant),
    Yielding,
}

impl Phase {
    /// `others` has the answers of the other members that take shards.
    fn next(self, now: Instant, own: Answers, others: &[Answers], pause_budget: Duration) -> Self {
        match self {
            _ if own != Answers::Poor => Self::Serving,
            Self::Yielding if others.iter().any(|other| *other != Answers::Poor) => self,
            _ if !others.contains(&Answers::Prompt) => Self::Serving,
            // After an outage, the store may return for one server some seconds before it does for another.
            Self::Behind(since) if now - since < pause_budget => self,
            Self::Behind(_) | Self::Yielding => Self::Yielding,
            Self::Serving => Self::Behind(now),
        }
    }
}

pub(super) async fn run(group: Arc<GroupContext>, pause_budget: Duration) {
    if !planted!(KeepsUnservedShards) {
        tokio::join!(biased; decide(&group, pause_budget), probe(&group));
    }
}

async fn decide(group: &GroupContext, pause_budget: Duration) {
    let GroupContext { address, database, monitor, .. } = group;
    let mut phase = Phase::Serving;
    let mut has_left_share = false;
    let mut was_other_poor = false;
    loop {
        sleep(INTERVAL).await;
        let now = Instant::now();
        let mut others = database.identity.announced_answers();
        others.retain(|(member, _)| *member != monitor.node);
        let is_other_poor = others.iter().any(|(_, answers)| *answers == Answers::Poor);
        if is_other_poor && !was_other_poor {
            database.responsiveness().doubt_large_calls();
        }
        was_other_poor = is_other_poor;
        let trouble = database.responsiveness().problem(now, INTERVAL);
        let own = match trouble {
            Some(_) => Answers::Poor,
            None if is_other_poor && database.responsiveness().is_prompt(now, INTERVAL) => Answers::Prompt,
            None => Answers::Unstated,
        };
        database.identity.announce_answers(own);

        let takers = others.iter().filter(|(member, _)| address.shards.takes_shards(member));
        phase = phase.next(now, own, &Vec::from_iter(takers.map(|(_, answers)| *answers)), pause_budget);
        let is_yielding = phase == Phase::Yielding;
        // Voters would go on granting shards to a node whose group has been replaced.
        if has_left_share != (is_yielding || database.identity.is_replaced()) {
            has_left_share = !has_left_share;
            address.shards.set_yielding(has_left_share);
        }
        if let Some(trouble) = trouble.filter(|_| is_yielding) {
            let problem = format!(
                "this node leaves its shards to servers that the store answers in time, so check its own way to the store: {trouble}"
            );
            monitor.report(Problem::ShardsYielded, &problem);
        }
    }
}

async fn probe(GroupContext { database, shards, .. }: &GroupContext) {
    let is_any_poor = || database.identity.announced_answers().iter().any(|(_, answers)| *answers == Answers::Poor);
    loop {
        sleep(INTERVAL).await;
        if shards.is_empty() && is_any_poor() {
            database.probe().await;
        }
        database.probe_large_calls().await;
    }
}
