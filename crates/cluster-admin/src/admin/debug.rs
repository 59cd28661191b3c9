//! What only a debug bundle asks for: the agent's settings, and its latest events and log lines.

use axum::extract::State;

use super::Shared;
use crate::{events, logging};

/// The settings in effect. They name the files of keys, but contain no key.
pub(super) async fn settings(State(shared): State<Shared>) -> String {
    format!("{:#?}\n", shared.parts.settings)
}

/// One line for each event, as `--events json` writes it.
pub(super) async fn recent_events(State(shared): State<Shared>) -> String {
    let boot = shared.cluster.life().boot();
    shared.cluster.membership().recent_events().iter().map(|event| events::dated(event, boot) + "\n").collect()
}

pub(super) async fn recent_log() -> String {
    logging::recent()
}
