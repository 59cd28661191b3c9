//! A response that may go unread, as that of a lock does while its client works. Its keep-alives serve clients that read
//! with a timeout, and are left out while the socket is full, so nothing piles up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::response::Response;
use futures_util::TryStreamExt as _;

/// An empty comment among server-sent events.
const KEEP_ALIVE: &[u8] = b":\n\n";

/// Marks a response with only a few events, whose client need not read until it has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct MayGoUnread;

/// What a connection's stream and its response know of each other.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    is_full: AtomicBool,
    is_allowed: AtomicBool,
}

impl Backlog {
    pub(super) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.is_allowed.load(Ordering::Relaxed)
    }

    /// Allows a backlog for as long as the body lasts, if the response is marked with [`MayGoUnread`].
    pub(super) fn follow(self: Arc<Self>, response: Response) -> Response {
        if response.extensions().get::<MayGoUnread>().is_none() {
            return response;
        }
        self.is_allowed.store(true, Ordering::Relaxed);
        let allowance = Allowance(self);
        response.map(|body| {
            Body::from_stream(
                body.into_data_stream().try_filter(move |event| std::future::ready(allowance.sends(event))),
            )
        })
    }
}

struct Allowance(Arc<Backlog>);

impl Allowance {
    fn sends(&self, event: &[u8]) -> bool {
        event != KEEP_ALIVE || !self.0.is_full.load(Ordering::Relaxed)
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.0.is_allowed.store(false, Ordering::Relaxed);
    }
}
