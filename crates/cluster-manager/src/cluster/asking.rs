//! One request or message to many members.

use std::pin::Pin;
use std::time::Duration;

use cluster_gossip::BroadcastError;
use cluster_pool::{Message, Outcome, Request, TypedRequest};
use cluster_types::NodeId;
use futures_util::stream::{self, FuturesUnordered, Stream, StreamExt};
use tokio::sync::oneshot;

use super::{Cluster, MemberInfo};
use crate::driver::Command;
use crate::error::MessageError;

/// How many members are asked at once by default. Each may need a handshake first.
const AT_ONCE: usize = 64;

/// The reply or the error of each member that was asked, in the order in which they arrive.
pub type Replies<T> = Pin<Box<dyn Stream<Item = (NodeId, Result<T, MessageError>)> + Send>>;

/// The outcome of one message for each member it was sent to, in the order in which the outcomes arrive.
pub type Outcomes = Pin<Box<dyn Stream<Item = (NodeId, Result<Outcome, MessageError>)> + Send>>;

/// # Calling many members
impl Cluster {
    /// Asks every live member that matches `filter`, this node included, and yields one reply or error for each.
    ///
    /// Up to 64 members are asked at once, and each has `timeout` from when it is asked. Requests go out while the
    /// stream is read. Dropping it gives up those in flight, and the other members are not asked.
    ///
    /// ```
    /// use cluster_manager::calls::Replies;
    /// use cluster_manager::{Channel, Cluster, TypedRequest};
    /// use futures_util::StreamExt;
    /// use std::time::Duration;
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Lookup(String);
    ///
    /// impl TypedRequest for Lookup {
    ///     const CHANNEL: Channel = Channel(1);
    ///     type Reply = Option<String>;
    /// }
    ///
    /// /// The value from the first cache that has it.
    /// async fn find(cluster: &Cluster, key: String) -> Option<String> {
    ///     let is_cache = |member: &cluster_manager::MemberInfo| member.metadata.value("role") == Some("cache");
    ///     let mut replies: Replies<_> = cluster.ask_where(is_cache, &Lookup(key), Duration::from_secs(1));
    ///     while let Some((_node, reply)) = replies.next().await {
    ///         if let Ok(Some(value)) = reply {
    ///             return Some(value);
    ///         }
    ///     }
    ///     None
    /// }
    /// ```
    #[must_use = "no member is asked unless it is read"]
    pub fn ask_where<R: TypedRequest>(
        &self,
        filter: impl Fn(&MemberInfo) -> bool,
        request: &R,
        timeout: Duration,
    ) -> Replies<R::Reply> {
        self.ask_where_limited(AT_ONCE, filter, request, timeout)
    }

    /// As [`ask_where`](Self::ask_where), with up to `at_once` members at a time, in the order of their names. 0 counts
    /// as 1.
    #[must_use = "no member is asked unless it is read"]
    pub fn ask_where_limited<R: TypedRequest>(
        &self,
        at_once: usize,
        filter: impl Fn(&MemberInfo) -> bool,
        request: &R,
        timeout: Duration,
    ) -> Replies<R::Reply> {
        let members = self.members().into_iter().filter(|member| member.state.is_live() && filter(member));
        let nodes: Vec<NodeId> = members.map(|member| member.node).collect();
        let request = Request::of(request, timeout);
        let this = self.downgrade();
        let asked = stream::iter(nodes).map(move |node| {
            let request = request.clone();
            let this = this.upgrade();
            async move {
                let reply = async {
                    let this = this.ok_or(MessageError::ShuttingDown)?;
                    let reply = this.call(&node, request?).await?;
                    reply.read::<R>().map_err(|source| MessageError::Unreadable { node: node.clone(), source })
                };
                let reply = reply.await;
                (node, reply)
            }
        });
        Box::pin(asked.buffer_unordered(at_once.max(1)))
    }

    /// Sends a message to every other member that matches `filter`, and yields each outcome as it arrives. Dropping the
    /// stream cancels no message.
    ///
    /// Unlike with [`broadcast`](Self::broadcast), the message may be long. A member whose queue is full (4 MiB by
    /// default) counts as having rejected it. One that is away is waited for, within the message's time to live.
    #[must_use = "it says what became of them"]
    pub fn send_to(&self, filter: impl Fn(&MemberInfo) -> bool, message: Message) -> Outcomes {
        let ended = FuturesUnordered::new();
        for node in self.0.held.peers.others() {
            if !self.member(node.as_str()).is_some_and(|member| filter(&member)) {
                continue;
            }
            // A full queue of one member must not delay the others.
            let ticket =
                self.0.held.peers.get(&node).and_then(|peer| Ok(peer.try_send(message.clone()).map_err(Box::new)?));
            ended.push(async move {
                let outcome = match ticket {
                    Ok(ticket) => Ok(ticket.await),
                    Err(error) => Err(error),
                };
                (node, outcome)
            });
        }
        Box::pin(ended)
    }

    /// Broadcasts a small message, of at most 200 bytes, to every other member by gossip.
    ///
    /// Delivery is best effort: each of them receives it at most once, as the event `broadcast`, and there is no
    /// acknowledgement. This node gets no event for its own broadcast.
    ///
    /// # Errors
    /// The message is too long, too many are in flight, or this node is leaving or has stopped.
    ///
    /// # Cancel safety
    /// Safe; once the call has reached the node, the message goes out.
    pub async fn broadcast(&self, payload: impl Into<Vec<u8>>) -> Result<(), BroadcastError> {
        let (done, outcome) = oneshot::channel();
        let command = Command::Broadcast { payload: payload.into(), done };
        self.command(command).await.ok_or(BroadcastError::Leaving)?;
        outcome.await.unwrap_or(Err(BroadcastError::Leaving))
    }
}
