//! Another member of the group: requests to it, and their failures as openraft wants them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::NodeId;
use openraft_0_10::RaftTypeConfig;
use openraft_0_10::errors::{NetworkError, RPCError, Timeout, Unreachable};
use openraft_0_10::network::RPCTypes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::wire;
use crate::failed::Failed;
use crate::group::Group;
use crate::{RaftId, asking};

#[derive(Debug)]
pub(super) struct Member {
    pub(super) group: Arc<Group>,
    pub(super) id: RaftId,
    /// `None` if the id is not a valid member name.
    node: Option<NodeId>,
}

impl Member {
    pub(super) fn new(group: &Arc<Group>, id: RaftId) -> Self {
        Self { group: Arc::clone(group), id, node: id.node() }
    }

    pub(super) fn node(&self) -> Result<NodeId, Failed> {
        self.node.clone().ok_or(Failed::NoName(self.id))
    }

    /// The request is sent when the future is first polled.
    pub(super) fn send<T: DeserializeOwned>(
        &self,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<T, Failed>> + Send + use<T> {
        let (group, node) = (Arc::clone(&self.group), self.node());
        async move { wire::read_reply(&asking::ask(group, node?, body, timeout).await?) }
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        kind: u8,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<T, Failed> {
        self.send(crate::wire::request(kind, request)?, timeout).await
    }

    pub(super) fn failed<C>(&self, failed: &Failed, action: RPCTypes, timeout: Duration) -> RPCError<C>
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
