//! Calls the handler of one message, whether it came on a lane or from the node itself, and turns the result into the
//! detail of its outcome. `None` means that the message was taken.
//!
//! `message_lane`, `keyed_lane` and `Own` call [`Router::handle_message`]. They keep the order, hold the memory and
//! settle the message; nothing here does. The lanes also pass messages to the inbox: here, one without a handler is
//! refused.

use std::ops::ControlFlow;
use std::sync::Arc;

use cluster_transport::CloseCode;
use cluster_types::NodeId;
use tokio::time::Instant;

use super::stats::add;
use super::{Messages, Router, refusal};
use crate::flow::stalls::{REPORT_AFTER, StallKind};
use crate::flow::start_limit::StartLimit;
use crate::handler::context::{Context, Work};
use crate::handler::placement::{RUNTIME_ENDED, begin_here, has_threads, in_task};
use crate::message::{Channel, Detail, Received};

impl Router {
    /// Passes a message to its handler. Returns why it was not taken, if so.
    ///
    /// A caller that runs many handlers in one task passes its `start_limit`. The handler then gets a task of its own
    /// once it yields, or at once if the channel's placement asks for that, so that a slow handler does not hold up the
    /// others. Without a `start_limit`, it always runs in the caller's task.
    pub(crate) async fn handle_message(
        &self,
        context: &Context,
        received: Received,
        start_limit: Option<&StartLimit>,
    ) -> Detail {
        if self.is_held(context) {
            Box::pin(self.activity().client_hold.wait(context.deadline())).await;
        }
        let Some(messages) = self.0.messages.get(context.channel(), context.headers()) else {
            return self.unserved(context.node(), context.channel());
        };
        if let Some(reason) = self.refusal_of_client(context, Work::Message) {
            return refusal(CloseCode::UNSUPPORTED, &reason);
        }
        let Some(start_limit) = start_limit.filter(|_| has_threads()) else {
            return self.handle_message_inline(&messages, context, received).await;
        };
        let taking = {
            let (router, messages, context) = (self.clone(), Arc::clone(&messages), context.clone());
            Box::pin(async move { router.handle_message_inline(&messages, &context, received).await })
        };
        let running = if messages.placement.takes_task() {
            let start = start_limit.acquire(context.channel()).await;
            in_task(Some(start), Some(messages.placement.threads()), taking)
        } else {
            match begin_here(&messages.placement, taking).await {
                ControlFlow::Break(detail) => return detail,
                ControlFlow::Continue(running) => running,
            }
        };
        running.await.unwrap_or_else(|| refusal(CloseCode::FAILED, RUNTIME_ENDED))
    }

    /// Runs the handler in the current task.
    async fn handle_message_inline(&self, messages: &Messages, context: &Context, received: Received) -> Detail {
        let Messages { handler, placement } = messages;
        add(&self.0.counters.messages);
        let handled = tokio::select! {
            biased;
            handled = self.run_handler(context, Work::Message, Some(placement), handler.handle_message(context, received)) => handled,
            never = self.report_stall(context) => match never {},
        };
        match handled {
            Ok(Ok(())) => None,
            Ok(Err(error)) => {
                self.note_handler_error(&error);
                refusal(error.code(), error.words())
            }
            Err(panicked) => {
                self.note_panic(context, &panicked);
                refusal(CloseCode::FAILED, "the handler panicked")
            }
        }
    }

    /// Lists a handler as stalled if it takes long. It is not cancelled, because a message has no deadline.
    async fn report_stall(&self, context: &Context) -> std::convert::Infallible {
        let since = Instant::now();
        tokio::time::sleep(REPORT_AFTER).await;
        let _stalled =
            self.activity().stalls.hold(StallKind::IncomingMessages, context.node(), context.channel(), since);
        std::future::pending().await
    }

    /// Counts and logs a message that nobody takes, and returns its refusal.
    pub(crate) fn unserved(&self, peer: &NodeId, channel: Channel) -> Detail {
        add(&self.0.counters.refused);
        self.0.unserved_log.log(|held_back| {
            tracing::warn!(%peer, held_back, "refused a message: this node has no handler for {channel}");
        });
        refusal(CloseCode::UNSUPPORTED, &format!("it has no handler for {channel}"))
    }
}
