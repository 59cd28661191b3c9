//! Another member of the group: requests to it, and their failures as openraft wants them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::NodeId;
use cluster_manager::pool::internal::encoding::Checksum;
use openraft::RaftTypeConfig;
use openraft::errors::{NetworkError, RPCError, Timeout, Unreachable};
use openraft::network::RPCTypes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failed::Failed;
use crate::group::Group;
use crate::{RaftId, asking, wire};

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) group: Arc<Group>,
    pub(crate) id: RaftId,
    /// `None` if the id is not a valid member name.
    node: Option<NodeId>,
}

impl Member {
    pub(crate) fn new(group: &Arc<Group>, id: RaftId) -> Self {
        Self { group: Arc::clone(group), id, node: id.node() }
    }

    pub(crate) fn node(&self) -> Result<NodeId, Failed> {
        self.node.clone().ok_or(Failed::NoName(self.id))
    }

    /// The request is sent when the future is first polled.
    pub(crate) fn send<T: DeserializeOwned>(
        &self,
        body: Bytes,
        checksum: Option<Checksum>,
        timeout: Duration,
    ) -> impl Future<Output = Result<T, Failed>> + Send + use<T> {
        let (group, node) = (Arc::clone(&self.group), self.node());
        async move { wire::read_reply(&asking::ask(group, node?, body, checksum, timeout).await?) }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        kind: u8,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<T, Failed> {
        self.send(wire::request(kind, request)?, None, timeout).await
    }

    pub(crate) fn failed<C>(&self, failed: &Failed, action: RPCTypes, timeout: Duration) -> RPCError<C>
    where
        C: RaftTypeConfig<NodeId = RaftId>,
    {
        self.group.traffic.note_failure();
        if failed.is_timeout() {
            RPCError::Timeout(Timeout { action, id: self.group.id, target: self.id, timeout })
        } else if failed.is_of_the_link() {
            RPCError::Network(NetworkError::new(failed))
        } else {
            RPCError::Unreachable(Unreachable::new(failed))
        }
    }
}
