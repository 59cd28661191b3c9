//! Opens the stream of a call, to the first of several members that can be reached.
//!
//! Each member gets a head start, and then the next one is dialled beside it. A dial that needs longer than its share
//! of the deadline can thus still win, and an unreachable member does not use up the time of the others.

use std::time::Duration;

use cluster_manager::pool::link::LinkStream;
use cluster_manager::{Cluster, Headers, NodeId, StreamOptions};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;
use tonic::Status;

use crate::{CHANNEL, status};

/// How long a call without a deadline waits for a link.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest head start. Most dials take less, so most calls go to the member whose turn it is.
const HEAD_START_MAX: Duration = Duration::from_secs(1);

/// Removes from `members` the one that gets the stream, and those that have failed. No other member sees the call: a
/// stream is handled only once its head is written, and that ends the search.
pub(crate) async fn open(
    cluster: &Cluster,
    members: &mut Vec<NodeId>,
    headers: &Headers,
    ends: Option<Instant>,
) -> Result<LinkStream, Status> {
    let time_left = || ends.map(|ends| ends.saturating_duration_since(Instant::now()));
    let dial = async |node: NodeId| {
        let timeout = time_left().unwrap_or(CONNECT_TIMEOUT);
        let options = StreamOptions::new(timeout).with_headers(headers.clone()).with_deadline(ends);
        let opened = cluster.open_stream(&node, CHANNEL, options).await;
        (node, opened)
    };
    let (mut untried, mut dials) = (members.clone().into_iter(), FuturesUnordered::new());
    let mut last = Status::unavailable("no member was tried");
    loop {
        let shares = u32::try_from(untried.len().max(1)).unwrap_or(u32::MAX);
        let head_start = time_left().map_or(HEAD_START_MAX, |left| HEAD_START_MAX.min(left / shares));
        dials.extend(untried.next().map(&dial));
        let dialled = tokio::select! {
            biased;
            dialled = dials.next() => dialled,
            () = tokio::time::sleep(head_start), if untried.len() > 0 => continue,
        };
        let Some((node, opened)) = dialled else { return Err(last) };
        members.retain(|member| *member != node);
        match opened {
            Ok(stream) => return Ok(stream),
            Err(error) => last = status::unopened(&error),
        }
        if time_left() == Some(Duration::ZERO) {
            return Err(Status::deadline_exceeded(last.message()));
        }
    }
}
