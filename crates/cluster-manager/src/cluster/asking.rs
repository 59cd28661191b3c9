//! One request to many members.

use std::pin::Pin;
use std::time::Duration;

use cluster_pool::{Request, TypedRequest};
use cluster_types::NodeId;
use futures_util::stream::{self, Stream, StreamExt};

use super::{Cluster, MemberInfo};
use crate::error::MessageError;

/// How many members are asked at once by default. Each may need a handshake first.
const AT_ONCE: usize = 64;

/// The reply or the error of each member that was asked, in the order in which they arrive.
pub type Replies<T> = Pin<Box<dyn Stream<Item = (NodeId, Result<T, MessageError>)> + Send>>;

impl Cluster {
    /// Asks every live member that matches `filter`, this node included, and yields one reply or error for each.
    ///
    /// Up to 64 members are asked at once, and each has `timeout` from when it is asked. Requests go out while the
    /// stream is read. Dropping it cancels those in flight, and the other members are not asked.
    ///
    /// ```
    /// use cluster_manager::{Channel, Cluster, Replies, TypedRequest};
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
}
