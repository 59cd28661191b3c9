//! The messages between agents that commands cause: texts, which the receiver prints among its events, echoes, and
//! checkups.

use cluster_manager::{Channel, ChannelTaken, Context, HandlerError, NodeId, Router, TypedMessage, TypedRequest};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use tokio::sync::broadcast;

use crate::doctor;
use crate::echo::Echo;

/// Texts kept for slow readers; a reader that falls further behind is told how many it missed.
const WAITING_MAX: usize = 256;

/// A text for people to read: `cluster send`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Text(pub(crate) String);

impl TypedMessage for Text {
    const CHANNEL: Channel = Channel(1);
}

/// A received text.
#[derive(Debug)]
pub(crate) struct Heard {
    pub(crate) from: NodeId,
    pub(crate) text: String,
}

/// Delivers the texts to any number of readers.
pub(crate) fn channel() -> broadcast::Sender<Arc<Heard>> {
    broadcast::Sender::new(WAITING_MAX)
}

/// Adds the handlers for these messages.
pub(crate) fn serve(router: &Router, sender: broadcast::Sender<Arc<Heard>>) -> Result<(), ChannelTaken> {
    let take = move |from: Context, Text(text): Text| {
        tracing::info!(from = %from.node(), len = text.len(), "received a text message");
        let sent = sender.send(Arc::new(Heard { from: from.node().clone(), text }));
        async move { sent.map(drop).map_err(|_nobody| HandlerError::rejected("nobody reads this agent's output")) }
    };
    let echo = |_from: Context, Echo(text): Echo| async move { Ok(text) };
    // These handlers never block, so they run on the links' own tasks.
    router.on(take)?;
    router.answer(echo)?;
    // These two only read.
    router.cancel_on_drop(doctor::Examine::CHANNEL);
    router.cancel_on_drop(doctor::pairs::TryPaths::CHANNEL);
    router.answer(doctor::checkup)?;
    router.answer(doctor::pairs::try_paths)
}
