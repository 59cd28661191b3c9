//! What earlier versions offered under other names. Programs written for them keep compiling.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::{Channel, Message, Outcome, Reply};
use cluster_types::NodeId;
use futures_util::StreamExt;

use crate::cluster::Cluster;
use crate::error::{JoinError, MessageError};
use crate::joining::join::{JoinReport, Seed as JoinSeed};
use crate::planted::Bug;

impl Bug {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `SkipLeave`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const SkipFarewell: Self = Self::SkipLeave;
}

/// # Deprecated
impl Cluster {
    /// As [`request`](Self::request), with the member's name as a text and a body that is copied.
    ///
    /// # Errors
    /// As for [`request`](Self::request), or the text is not a valid name.
    ///
    /// # Cancel safety
    /// Safe, as [`request`](Self::request) is.
    #[deprecated(since = "0.9.0", note = "use `request(&name.parse()?, ..)`")]
    pub async fn request_by_name(
        &self,
        node: &str,
        channel: Channel,
        body: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<Reply, MessageError> {
        let body = Bytes::copy_from_slice(body.as_ref());
        self.request(&node.parse()?, channel, body, timeout).await
    }

    /// As [`send_to`](Self::send_to), to every other member. Waits for all outcomes, and sorts them by name.
    ///
    /// # Cancel safety
    /// Safe: messages that were accepted go out.
    #[deprecated(since = "0.9.0", note = "use `send_to(|_| true, message)`")]
    pub async fn send_to_all(&self, message: Message) -> Vec<(NodeId, Result<Outcome, MessageError>)> {
        let mut ended: Vec<_> = self.send_to(|_| true, message).collect().await;
        ended.sort_by(|(a, _), (b, _)| a.cmp(b));
        ended
    }

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `join_retrying`")]
    pub async fn join_patiently(
        &self,
        seeds: impl IntoIterator<Item = impl Into<JoinSeed>>,
    ) -> Result<JoinReport, JoinError> {
        self.join_retrying(seeds).await
    }
}
