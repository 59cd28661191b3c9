//! What the core has asked its driver to do, and the requests that wait for an answer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_types::NodeId;

use crate::swim::output::{Output, RequestToken};
use crate::wire::Request;

/// How many outputs an empty queue keeps room for.
const OUTPUTS_KEPT: usize = 64;

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) to: NodeId,
    pub(crate) what: Purpose,
}

#[derive(Debug)]
pub(crate) enum Purpose {
    Join,
    /// A join once more, only for the list.
    Relist,
    Sync,
    Compare(Comparison),
    Metadata,
    Other,
}

/// A comparison that may take several pages.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The buckets of the request in flight.
    pub(crate) asked: BTreeSet<u8>,
    /// The buckets that did not fit into it.
    pub(crate) later: BTreeSet<u8>,
    /// Whether it fetches the further pages of a join.
    pub(crate) joins: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    outputs: VecDeque<Output>,
    requests: BTreeMap<RequestToken, Pending>,
    last_token: u64,
}

impl Outbox {
    pub(crate) fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            // A page of members is thousands of outputs at once.
            self.outputs.shrink_to(OUTPUTS_KEPT);
        }
        self.outputs.pop_front()
    }

    pub(crate) fn request(&mut self, to: &NodeId, request: &Request) {
        let what = if matches!(request, Request::Metadata(_)) { Purpose::Metadata } else { Purpose::Other };
        self.request_as(to, request, what);
    }

    pub(crate) fn request_as(&mut self, to: &NodeId, request: &Request, what: Purpose) {
        self.last_token += 1;
        let token = RequestToken(self.last_token);
        self.requests.insert(token, Pending { to: to.clone(), what });
        let (kind, body) = request.encode();
        self.emit(Output::Request { to: to.clone(), token, kind, body });
    }

    /// Whether a request for a list or a digest waits for its answer.
    pub(crate) fn is_comparing(&self) -> bool {
        self.requests.values().any(|pending| !matches!(pending.what, Purpose::Metadata | Purpose::Other))
    }

    pub(crate) fn awaits_metadata_from(&self, peer: &NodeId) -> bool {
        self.requests.values().any(|pending| pending.to == *peer && matches!(pending.what, Purpose::Metadata))
    }

    /// The request that an answer belongs to. It waits no longer.
    pub(crate) fn take_pending(&mut self, token: RequestToken) -> Option<Pending> {
        self.requests.remove(&token)
    }
}
