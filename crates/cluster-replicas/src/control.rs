//! The requests with which nodes fetch, spread and decide layouts, and their handler.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::internal::QuorumCallerInternals;
use cluster_manager::{
    Channel, ChannelTaken, Context, Encoding, HandlerError, MessageError, NodeId, Reply, Request, Router, TypedRequest,
};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::node::Node;
use crate::protocol::agreement::{Answer, Motion};
use crate::protocol::id::LayoutId;
use crate::protocol::layout::Layout;

/// `cluster-grpc` has only the streams of this channel.
pub(crate) const CHANNEL: Channel = Channel(u16::MAX);

pub(crate) const CONFLICT: &str = "the stores have several layouts: see `layout_conflict` in their health";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Control {
    /// Asks for a successor of this version. It is all that a client may send.
    Fetch(Option<(LayoutId, u64)>),
    /// This layout is decided.
    Learn(Layout),
    Vote(Motion),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Nothing,
    Layout(Layout),
    Answer(Answer),
}

impl TypedRequest for Control {
    const CHANNEL: Channel = CHANNEL;
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = Response;

    fn name() -> &'static str {
        "LayoutControl"
    }
}

impl Control {
    pub(crate) fn fetch(known: Option<&Layout>) -> Self {
        Self::Fetch(known.map(|layout| (layout.id(), layout.version())))
    }

    pub(crate) async fn send(&self, node: &Node, to: &NodeId, timeout: Duration) -> Result<Response, MessageError> {
        let reply = node.caller.call_one(to, Request::of(self, timeout)?).await?;
        read(to, &reply)
    }
}

pub(crate) fn read(from: &NodeId, reply: &Reply) -> Result<Response, MessageError> {
    reply.read::<Control>().map_err(|source| MessageError::Unreadable { node: from.clone(), source })
}

pub(crate) fn serve(router: &Router, node: Arc<Node>) -> Result<(), ChannelTaken> {
    router.answer(move |context: Context, control| {
        let node = Arc::clone(&node);
        async move { answer(&node, &context, control).await }
    })?;
    router.open_to_clients(CHANNEL);
    Ok(())
}

async fn answer(node: &Node, context: &Context, control: Control) -> Result<Response, HandlerError> {
    match control {
        Control::Fetch(known) => fetch(node, known),
        _ if context.is_client() => Err(HandlerError::rejected("only members may supply or propose a layout")),
        Control::Learn(layout) => {
            node.learn(&layout);
            Ok(Response::Nothing)
        }
        Control::Vote(motion) => vote(node, motion).await.map(Response::Answer),
    }
}

fn fetch(node: &Node, known: Option<(LayoutId, u64)>) -> Result<Response, HandlerError> {
    let mut ids = node.notices().ids();
    let layout = node.layout();
    ids.extend(layout.as_ref().map(Layout::id));
    // Otherwise the caller would choose between two layouts by whom it asks.
    if known.is_none() && ids.len() > 1 {
        return Err(HandlerError::rejected(CONFLICT));
    }
    let is_newer = |layout: &Layout| known.is_none_or(|(id, version)| layout.id() == id && layout.version() > version);
    Ok(layout.filter(is_newer).map_or(Response::Nothing, Response::Layout))
}

async fn vote(node: &Node, motion: Motion) -> Result<Answer, HandlerError> {
    let acceptor = node.member().and_then(|member| member.acceptor.get());
    let acceptor = acceptor.ok_or_else(|| HandlerError::rejected("its store has not started"))?;
    let (answer, answered) = oneshot::channel();
    let queued = acceptor.try_send((motion, answer));
    queued.map_err(|_unsent| HandlerError::overloaded("its store is stopping, or still writes its layout file"))?;
    answered.await.unwrap_or_else(|_dropped| Err("its store has stopped".to_owned())).map_err(HandlerError::failed)
}
