//! Keeps clients from the handlers whose channels have not been opened to them.
//!
//! `requests`, `messages` and `streams` each ask [`Router::refusal_of_client`] once they have found a handler. A call
//! without a handler is refused as any other, so a client can put only channels with handlers on the list of refusals.
//!
//! A refused request or streaming call has the code `MISMATCH`, which is the one whose reason a client of 0.9.0 shows
//! without holding it against the server. Later clients know the refusal by the start of that reason. A raw stream
//! cannot carry a reason, which its reader would take for the handler's bytes, so it gets a code of its own.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use cluster_transport::CloseCode;
use cluster_types::NodeId;
use cluster_types::internal::sync::RwLock;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::{ADMIN_HEADER, Router, add};
use crate::handler::context::{Context, Work};
use crate::link::LinkStream;
use crate::message::Channel;
use crate::sync::rate_limited_log::RateLimitedLog;
use crate::wire;

/// The streams of observers and of gRPC begin here. Their handlers decide for themselves what a client may have.
const FIRST_OWN_CHANNEL: Channel = Channel(u16::MAX - 1);

/// How long a refusal is listed: long enough for a periodic check of the health to see it.
const LISTED_FOR: Duration = Duration::from_secs(120);

/// How long a client may take to receive the refusal of its streaming call.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The channels that clients may call.
#[derive(Debug, Default)]
pub(super) struct OpenChannels {
    application: RwLock<BTreeSet<Channel>>,
    /// The same for what has the [`ADMIN_HEADER`].
    admin: RwLock<BTreeSet<Channel>>,
    log: RateLimitedLog,
}

impl OpenChannels {
    /// Replaces the operators' channels with a copy of the ordinary ones of `other`.
    pub(super) fn set_admin(&self, other: &Self) {
        let channels = other.application.read().clone();
        *self.admin.write() = channels;
    }
}

/// The last client that a handler was closed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedClient {
    client: NodeId,
    channel: Channel,
    /// What the handler takes.
    what: &'static str,
}

impl fmt::Display for RefusedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, channel, what } = self;
        write!(
            f,
            "the client {client} was refused, because the handler of {what} on {channel} is only for members: if clients \
             are meant to call it, call `Router::open_to_clients({channel:?})`"
        )
    }
}

impl Router {
    /// Lets every [client](crate::ConnectionManager) of the cluster call the handlers of this channel from now on, also
    /// those that are added or replaced later. Until then, only members reach them.
    ///
    /// A client may have the name of a member, so check [`Context::is_client`] before you trust [`Context::node`].
    pub fn open_to_clients(&self, channel: Channel) {
        self.0.open_channels.application.write().insert(channel);
    }

    /// The reason for the caller, if it is a client that may not call this handler. The refusal is counted and listed.
    #[inline]
    pub(super) fn refusal_of_client(&self, context: &Context, work: Work) -> Option<String> {
        if context.is_client() { self.refuse_unless_open(context, work) } else { None }
    }

    fn refuse_unless_open(&self, context: &Context, work: Work) -> Option<String> {
        let (channel, OpenChannels { application, admin, log }) = (context.channel(), &self.0.open_channels);
        let is_admin = context.headers().get(ADMIN_HEADER).is_some();
        let is_own = work == Work::Stream && channel >= FIRST_OWN_CHANNEL;
        if is_own || if is_admin { admin } else { application }.read().contains(&channel) {
            return None;
        }
        add(&self.0.counters.refused);
        if is_admin {
            // The application cannot open these, so its health has no advice to give.
            return Some(format!("{} {channel} of the admin interface: ask over HTTP", wire::ONLY_MEMBERS));
        }
        let client = context.node().clone();
        let what = match work {
            Work::Message => "messages",
            Work::Request => "requests",
            Work::Stream => "streams",
        };
        self.activity().refused_clients.lock().insert((channel, what), (client.clone(), Instant::now()));
        log.log(|held_back| tracing::warn!(held_back, "{}", RefusedClient { client, channel, what }));
        Some(format!("{} {channel}: the server needs `Router::open_to_clients({channel:?})`", wire::ONLY_MEMBERS))
    }
}

/// The handlers that have refused a client in the last two minutes, and are still closed.
#[must_use]
pub fn refused_clients(router: &Router) -> Vec<RefusedClient> {
    let open = router.0.open_channels.application.read();
    let mut refused = router.activity().refused_clients.lock();
    refused.retain(|(channel, _), (_, at)| at.elapsed() < LISTED_FOR && !open.contains(channel));
    refused
        .iter()
        .map(|(&(channel, what), (client, _))| RefusedClient { client: client.clone(), channel, what })
        .collect()
}

/// Ends a streaming call with this reason as its outcome.
pub(super) async fn refuse_call(mut stream: LinkStream, reason: &str) {
    let told = async {
        if stream.send.write_all(&wire::refusal(CloseCode::MISMATCH, reason)).await.is_ok() {
            stream.send.finish();
            std::future::poll_fn(|cx| stream.send.poll_stopped(cx)).await;
        }
    };
    let _unread = tokio::time::timeout(REFUSAL_TIMEOUT, told).await;
    // Only now, so that a first item can be sent, and its caller goes on to read the reason.
    stream.recv.stop(CloseCode::ONLY_MEMBERS);
}
