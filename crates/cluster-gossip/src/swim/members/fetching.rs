//! Requests for what the records lack: metadata, and proof of unproven members.

use cluster_types::{Instant, NodeId};

use super::Members;
use crate::swim::shared::Shared;
use crate::wire::Request;

impl Members<'_> {
    /// News of a member was accepted from `from`. If its metadata is missing, it is requested soon.
    pub(crate) fn fetch_metadata(&mut self, now: Instant, node: &NodeId, from: &NodeId, is_new: bool) {
        if self.shared.view.lacking().contains(node) {
            self.state.metadata_fetches.note_announced(now, node, from, is_new);
        }
    }

    /// A link has come up, so there is another peer to ask for what is missing.
    pub(crate) fn ask_new_peer_soon(&mut self, now: Instant) {
        self.state.metadata_fetches.ask_soon(now, &self.shared.view);
        self.shared.unproven.ask_soon(now);
        self.state.down_members.handle_link_up(now);
    }

    /// Sends the requests that are due: for metadata, and for proof of unproven members.
    pub(crate) fn request_missing(&mut self, now: Instant) {
        self.publish_delayed(now, now);
        let Shared { view, links, draws, outbox, .. } = &mut *self.shared;
        for (to, nodes) in self.state.metadata_fetches.poll_requests(now, view, links, draws) {
            outbox.request(&to, &Request::Metadata(nodes));
        }
        self.ask_about_down_members(now);
        if now >= self.shared.unproven.next_deadline() {
            let peers = self.shared.gossip_peers();
            let Shared { unproven, view, draws, outbox, .. } = &mut *self.shared;
            if let Some((to, nodes)) = unproven.poll_request(now, &peers, view, draws) {
                outbox.request(&to, &Request::Metadata(nodes));
            }
        }
    }

    /// Publishes the newcomers that would wait for their metadata until `by` at most.
    pub(crate) fn publish_delayed(&mut self, now: Instant, by: Instant) {
        for node in &self.state.metadata_fetches.take_unpublished(by) {
            self.publish(now, node);
        }
    }
}
