//! Slow operations: they run next to the loop, in tasks of their own, and their results come back as inputs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::RequestToken;
use cluster_pool::Hello;
use cluster_types::NodeId;
use cluster_types::limits::CONTROL_FRAME_LEN_MAX;

use super::Driver;
use crate::joining::join::JoinSeed;

/// A request to a peer fails if it is not answered within this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a round waits for a name. A later round uses a late answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The same if a caller waits for one round only: the system takes 10 s to get past two silent name servers.
const ONLY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);

/// How long a process at an address has to identify itself: enough for a handshake over the longest path, with a lost
/// packet.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(3);

impl Driver {
    pub(super) fn spawn_request(&self, to: &NodeId, token: RequestToken, kind: u16, body: Vec<u8>) {
        let Some(link) = self.links.get(to).cloned() else {
            // Sent from a task, so that the failure is not lost when the answer queue is full.
            let answers = self.answer_sender.clone();
            return self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
                // As below.
                let _ = answers.send((token, Err("there is no link".into()))).await;
            })));
        };
        let answers = self.answer_sender.clone();
        self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
            let answer = link.request(kind, &body, CONTROL_FRAME_LEN_MAX, REQUEST_TIMEOUT).await;
            cluster_sites::sometimes!(crate::sites::CONTROL_REQUEST_FAILED, answer.is_err());
            let outcome = answer.map(|frame| (frame.kind, frame.body)).map_err(|e| e.to_string());
            // If the loop is gone, no one needs the answer.
            let _ = answers.send((token, outcome)).await;
        })));
    }

    pub(super) fn spawn_visit(&self, addr: SocketAddr) {
        let (pool, rivals, own) = (self.pool.clone(), self.rival_sender.clone(), self.engine.swim().own().node.clone());
        self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
            // A predecessor that is stopping will leave the name, and a join is repeated until it has.
            let is_rival = |hello: &Hello| hello.node == own && !hello.client && !hello.draining;
            let found = pool.who_is_at(addr, RIVAL_TIMEOUT).await.filter(is_rival);
            // As below.
            let _ = rivals.send((addr, found.map(|hello| (hello.life, hello.incarnation)))).await;
        })));
    }

    pub(super) fn spawn_lookup(&self, name: String) {
        let lookups = Arc::clone(&self.lookups);
        let resolved = self.resolved_sender.clone();
        let all_retry = self.joining.iter().all(|(retries, _)| *retries);
        let timeout = if all_retry { LOOKUP_TIMEOUT } else { ONLY_LOOKUP_TIMEOUT };
        self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
            // A name server that hangs must not keep a task beyond the node's end.
            let found = tokio::select! {
                biased;
                found = lookups.resolve(&name, timeout) => found,
                () = resolved.closed() => return,
            };
            let found =
                found.map_err(|why| name.parse::<JoinSeed>().map_or_else(|invalid| invalid.to_string(), |_| why));
            // As below.
            let _ = resolved.send((name, found)).await;
        })));
    }
}
