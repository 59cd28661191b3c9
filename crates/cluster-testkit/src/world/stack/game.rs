//! Ping-pong between two nodes of a stack world, over their peers. The balls are messages, sent again if it is unknown
//! whether one arrived.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Channel, Cluster, Message, NodeId, Outcome};
use cluster_pool::{Peer, Received};
use cluster_types::internal::sync::Mutex;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::counts::{Counts, Run};
use crate::reachable;

/// The channel of the balls. It has no handler, so they arrive in the peers' inboxes.
const BALL: Channel = Channel(2);

/// A ball that has not returned after this time is sent again.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A game that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Game {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) rounds: u64,
}

/// The games that are not finished. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(super) struct Games(Arc<Mutex<Vec<Game>>>);

impl Games {
    /// Plays the side that serves.
    pub(super) async fn play(self, game: Game, cluster: Cluster, to: NodeId, counts: (Counts, Run)) {
        self.0.lock().push(game);
        let Ok(peer) = cluster.peer(&to) else { return };
        let player = Player { peer, at: game.to, counts: counts.0, run: counts.1 };
        for round in 0..game.rounds {
            if player.rally(round).await.is_none() {
                return;
            }
        }
        reachable!("a game of ping-pong is played to its end");
        // Removes only one, as there may be several equal games.
        let mut games = self.0.lock();
        if let Some(at) = games.iter().position(|other| *other == game) {
            games.remove(at);
        }
    }

    /// The games that are not finished.
    pub(super) fn unfinished(&self) -> Vec<Game> {
        self.0.lock().clone()
    }
}

/// Plays the side that returns the balls, for as long as its node runs.
pub(super) async fn give_back(cluster: Cluster, (at, to): (usize, NodeId), counts: (Counts, Run)) {
    let Ok(peer) = cluster.peer(&to) else { return };
    let player = Player { peer, at, counts: counts.0, run: counts.1 };
    // Sends continue while the next ball is received. If both sides waited for their own outcome before receiving,
    // neither would ever continue.
    let mut hits = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            ball = player.catch() => match ball {
                Some(ball) => hits.push(player.hit(ball.body.to_vec())),
                None => break,
            },
            Some(_hit) = hits.next(), if !hits.is_empty() => {}
        }
    }
    while hits.next().await.is_some() {}
}

/// One side of a game.
struct Player {
    peer: Peer,
    /// The number of the other side's node.
    at: usize,
    counts: Counts,
    run: Run,
}

impl Player {
    async fn catch(&self) -> Option<Received> {
        let ball = self.peer.receive().await?;
        self.counts.caught(self.run);
        Some(ball)
    }

    /// Plays one round. Returns `None` if the other side is gone.
    async fn rally(&self, round: u64) -> Option<()> {
        self.hit(round.to_le_bytes().to_vec()).await?;
        loop {
            match tokio::time::timeout(TIMEOUT, self.catch()).await {
                Ok(ball) if ball.as_ref()?.body == round.to_le_bytes()[..] => return Some(()),
                // An earlier ball that was sent twice.
                Ok(_) => {}
                Err(_elapsed) => self.hit(round.to_le_bytes().to_vec()).await?,
            }
        }
    }

    /// Sends a ball until it has arrived, or may have arrived.
    async fn hit(&self, ball: Vec<u8>) -> Option<()> {
        loop {
            let Ok(ticket) = self.peer.send(Message::new(BALL, ball.clone())).await else {
                self.counts.rejected(self.run);
                return None;
            };
            self.counts.queued(self.run);
            self.counts.hit(self.at);
            let outcome = ticket.await;
            self.counts.ended(self.run, &outcome);
            if !matches!(outcome, Outcome::NotSent(_)) {
                return Some(());
            }
            // The message expired, or the other side does not listen yet.
            tokio::time::sleep(TIMEOUT).await;
        }
    }
}
