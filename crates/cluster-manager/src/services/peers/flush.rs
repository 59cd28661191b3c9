//! Waits for the queued messages of a node that is ending.

use cluster_pool::Peer;
use cluster_pool::peer::{PeerEvent, PeerState};

/// Waits until the messages of each peer have their outcomes, or it turns out not to be reached.
pub(super) async fn flush(peers: Vec<Peer>) {
    for peer in peers {
        let mut events = peer.events();
        if matches!(peer.state(), PeerState::BackingOff | PeerState::BreakerOpen) {
            continue;
        }
        let unreached = async { while !matches!(events.next().await, None | Some(PeerEvent::ConnectFailed { .. })) {} };
        tokio::select! {
            biased;
            () = peer.flushed() => {}
            () = unreached => {}
        }
    }
}
