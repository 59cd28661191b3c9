//! A node that is stuck says so in its health: not too early, with the member and the channel, and not for ever.

use std::time::Duration;

use cluster_pool::router::{Stall, StallKind};
use cluster_testkit::SimNode;

use super::ledger::{Ledger, STALLS};
use super::model::{Hang, Kind, SECOND, channel};

pub(super) async fn watch(node: &SimNode, ledger: &Ledger) {
    // Processes crash only after the hang has been looked for.
    if let Some(hang) = ledger.app.hang.as_ref().filter(|_| node.boot() == 1) {
        expect_none(node, ledger, hang.during.start + 9 * SECOND).await;
        expect_hang(node, ledger, hang).await;
    }
    expect_none(node, ledger, ledger.app.load_end()).await;
    expect_none(node, ledger, ledger.app.end() - SECOND).await;
}

async fn expect_hang(node: &SimNode, ledger: &Ledger, hang: &Hang) {
    let sender = (hang.node + node.size() - 1) % node.size();
    let [incoming, outgoing] = match ledger.app.flows[hang.flow].hops[0].kind {
        Kind::Message => [StallKind::IncomingMessages, StallKind::OutgoingMessages],
        _ => [StallKind::IncomingRequests, StallKind::OutgoingRequests],
    };
    let (kind, other) = match node.index() {
        index if index == hang.node => (incoming, sender),
        index if index == sender => (outgoing, hang.node),
        _ => return,
    };
    let expected = (kind, &node.names()[other], channel(hang.flow, 0));
    let stalls = stalls_at(node, ledger, hang.reported_by()).await;
    if !stalls.iter().any(|stall| (stall.kind, &stall.node, stall.channel) == expected) {
        ledger.violate(STALLS, &format!("{} lacks {expected:?} in {stalls:?}", node.name()));
    }
}

async fn expect_none(node: &SimNode, ledger: &Ledger, at: Duration) {
    if let Some(stall) = stalls_at(node, ledger, at).await.first() {
        ledger.violate(STALLS, &format!("nothing should be stuck, but {} says that {stall}", node.name()));
    }
}

async fn stalls_at(node: &SimNode, ledger: &Ledger, at: Duration) -> Vec<Stall> {
    tokio::time::sleep_until(ledger.instant(at)).await;
    node.cluster().health().await.stalls
}
