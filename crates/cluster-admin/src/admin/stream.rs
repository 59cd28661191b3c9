//! `GET /events`: server-sent events. A snapshot comes first, then every event with its number, and members' texts,
//! which have none. A reader that is too slow is told how much it missed, and slows down nothing else.

use std::convert::Infallible;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::{self, Stream, StreamExt};
use tokio::sync::broadcast::error::RecvError;

use super::Shared;
use super::answers::Refused;
use super::visitor::Visitor;
use crate::events;

/// How often a quiet stream sends a keep-alive.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

pub(super) async fn events(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, Refused> {
    let place = shared.readers.admit()?;
    let boot = shared.cluster.life().boot();
    let (subscription, texts) = (shared.cluster.subscribe(), shared.parts.texts.subscribe());
    let stream = stream::unfold((subscription, texts, place), move |(mut subscription, mut texts, place)| async move {
        let event = tokio::select! {
            biased;
            delivery = subscription.recv() => {
                let (name, seq, data) = events::streamed(&delivery?, boot);
                let event = Event::default().event(name).data(data);
                match seq {
                    Some(seq) => event.id(seq.to_string()),
                    None => event,
                }
            }
            text = texts.recv() => match text {
                Ok(heard) => Event::default().event("message").data(events::streamed_text(&heard)),
                Err(RecvError::Lagged(missed)) => Event::default().event("lagged").data(events::streamed_lag("messages", missed)),
                Err(RecvError::Closed) => return None,
            },
        };
        Some((Ok(event), (subscription, texts, place)))
    });
    Ok(served(stream, visitor))
}

/// Sends events, with keep-alives, until the visitor's link closes.
pub(super) fn served(
    events: impl Stream<Item = Result<Event, Infallible>> + Send + 'static,
    visitor: Visitor,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    Sse::new(events.take_until(Box::pin(visitor.closing()))).keep_alive(KeepAlive::new().interval(KEEP_ALIVE))
}
