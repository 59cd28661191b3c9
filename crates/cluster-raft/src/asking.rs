//! Sends a request to another member of the group, and says when to try again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::internal::encoding::Checksum;
use cluster_manager::pool::internal::with_checksum;
use cluster_manager::pool::peer::PeerError;
use cluster_manager::{MessageError, NodeId, Request};

use crate::failed::Failed;
use crate::group::Group;
use crate::{RaftId, transfer};

/// Delay before an unreachable member is tried again. It doubles, because openraft logs several lines for each attempt:
/// up to openraft's own default, or less if a member that is back would stand for election by then.
const AGAIN: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_millis(500);

/// How long an append may take, unless the link ends first.
pub(crate) const APPEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request as a message, or as a stream if it is too long for a message.
pub(crate) async fn ask(
    group: Arc<Group>,
    node: NodeId,
    body: Bytes,
    checksum: Option<Checksum>,
    timeout: Duration,
) -> Result<Bytes, Failed> {
    let request = with_checksum(Request::new(group.channel, body.clone(), timeout), checksum);
    let reply = match group.cluster()?.call(&node, request).await {
        Ok(reply) => Ok(reply.body),
        Err(MessageError::Peer(PeerError::TooLong { .. })) => {
            let (group, node, body) = (&group, &node, &body);
            let ask = |checksum| async move {
                let stream = group.cluster()?.open_bulk(node, group.channel, timeout).await?;
                tokio::time::timeout(timeout, transfer::ask(stream, body, checksum))
                    .await
                    .map_err(std::io::Error::from)?
            };
            transfer::checked_if_known(checksum, ask).await
        }
        Err(error) => Err(error.into()),
    };
    if reply.is_ok() {
        group.hearing.note(RaftId::from(&node));
    }
    reply
}

/// The delays between attempts to reach a member.
pub(crate) fn delays(group: &Group) -> impl Iterator<Item = Duration> + Send + use<> {
    let longest = group.election_timeout_min.clamp(AGAIN, AGAIN_MAX);
    std::iter::successors(Some(AGAIN), move |delay| Some(longest.min(*delay * 2)))
}
