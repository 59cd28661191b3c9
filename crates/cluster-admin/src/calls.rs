//! Calls between the admin interfaces of nodes. A header keeps them from the application's handlers, which may use the
//! same channels.

use std::time::Duration;

use cluster_manager::cluster::traits::Messenger;
use cluster_manager::pool::internal::ADMIN_HEADER;
use cluster_manager::{Headers, MessageError, NodeId, Reply, Request, TypedRequest, pool};

use crate::audience::{Audience, OPERATOR_HEADER};

/// Concurrent calls to members: each may need a new connection.
pub(crate) const AT_ONCE: usize = 64;

/// The headers of every message, request and stream for an admin interface.
pub fn headers() -> Headers {
    Headers::from_iter([(ADMIN_HEADER, &[][..])])
}

pub(crate) async fn call<R: TypedRequest + Sync>(
    messenger: &impl Messenger,
    node: &NodeId,
    request: &R,
    timeout: Duration,
    audience: Audience,
) -> Result<Reply, MessageError> {
    let headers = match audience {
        Audience::Reader => headers(),
        Audience::Operator => Headers::from_iter([(ADMIN_HEADER, &[][..]), (OPERATOR_HEADER, &[][..])]),
    };
    messenger.call(node, Request::of(request, timeout)?.with_headers(headers)).await
}

pub(crate) async fn ask<R: TypedRequest + Sync>(
    messenger: &impl Messenger,
    node: &NodeId,
    request: &R,
    timeout: Duration,
) -> Result<R::Reply, MessageError> {
    ask_for(messenger, node, request, timeout, Audience::Reader).await
}

/// As [`ask`], for a request whose reply depends on its audience.
pub(crate) async fn ask_for<R: TypedRequest + Sync>(
    messenger: &impl Messenger,
    node: &NodeId,
    request: &R,
    timeout: Duration,
    audience: Audience,
) -> Result<R::Reply, MessageError> {
    let reply = call(messenger, node, request, timeout, audience).await?;
    reply.read::<R>().map_err(|source| MessageError::Unreadable { node: node.clone(), source })
}

/// An error with its causes. A missing handler is not one that the application could add to its router.
pub(crate) fn in_words(node: &NodeId, error: &MessageError) -> String {
    if error.is_unsupported() { unserved(node) } else { pool::identity::internal::display_chain(error) }
}

pub(crate) fn unserved(node: &NodeId) -> String {
    format!(
        "{node} is reachable, but serves no admin interface: its application can add one with the crate cluster-admin"
    )
}

#[cfg(test)]
pub(crate) mod tests;
