//! Passes raw streams to their handlers.
//!
//! A large transfer arrives as many streams on a link of its own. They are collected and joined first, so the handler
//! sees one stream either way.
//!
//! `dispatch` calls [`Router::serve_stream`] for a stream of a link, and `Own` calls [`Router::handle_stream`] for one
//! within the process. A raw stream gets no outcome: the handler owns it, and the router only ends it with a code if it
//! cannot be served. A streaming call writes its own outcome, and leaves it in its context to be counted.

use std::time::Duration;

use cluster_transport::{CloseCode, StreamPriority};

use super::Router;
use super::clients::refuse_call;
use super::read_ahead::ReadAhead;
use super::stats::add;
use crate::handler::context::{CallEnd, Context, Work};
use crate::link::stripes::join;
use crate::link::{Link, LinkStream, StreamRole};
use crate::wire::frame::FrameBuffer;

/// How long the streams of a large transfer may take to begin. They do so before any carries data.
const GATHER_TIMEOUT: Duration = Duration::from_secs(10);

impl Router {
    /// Serves a stream whose first frame has been read into `read`.
    pub(super) async fn serve_stream(
        &self,
        link: &Link,
        mut stream: LinkStream,
        context: &Context,
        read: &FrameBuffer,
    ) {
        // Bytes that were read along with the first frame belong to the handler.
        stream.recv = Box::new(ReadAhead::new(read.rest(), stream.recv));
        // Messages and requests go first, unless the handler sets another priority.
        stream.send.set_priority(StreamPriority::Bulk);
        // This stream is the first stripe, and `dispatch` adds the others as they arrive.
        if let Some(stripe_assembler) = link.stripe_assembler() {
            match tokio::time::timeout(GATHER_TIMEOUT, stripe_assembler.all()).await {
                Ok(Ok(others)) => stream = join([stream].into_iter().chain(others).collect()),
                Ok(Err(code)) => return stream.end(code),
                Err(_elapsed) => {
                    self.note_violation(link, &"a large transfer of which a part is missing");
                    stripe_assembler.abandon(CloseCode::PROTOCOL);
                    return stream.end(CloseCode::PROTOCOL);
                }
            }
        }
        self.handle_stream(context, link.wrap_for_application(stream, StreamRole::Handler)).await;
    }

    /// Passes a stream to its handler, until it returns or the deadline passes. At the deadline or in a panic, the
    /// handler is dropped. If it still has the stream and has not finished it, the sender sees it as cancelled.
    pub(crate) async fn handle_stream(&self, context: &Context, stream: LinkStream) {
        if self.is_held(context) {
            Box::pin(self.activity().client_hold.wait(context.deadline())).await;
        }
        let Some(streams) = self.0.streams.get(context.channel(), context.headers()) else {
            add(&self.0.counters.refused);
            return stream.end(CloseCode::UNSUPPORTED);
        };
        match self.refusal_of_client(context, Work::Stream) {
            Some(reason) if streams.is_call => return Box::pin(refuse_call(stream, &reason)).await,
            Some(_) => return stream.end(CloseCode::ONLY_MEMBERS),
            None => {}
        }
        let counters = &self.0.counters;
        if streams.is_call {
            add(&counters.calls);
        }
        let handled = self.run_handler(context, Work::Stream, None, streams.handler.handle_stream(context, stream));
        let ended = match context.deadline() {
            Some(deadline) => tokio::time::timeout_at(deadline, handled).await,
            None => Ok(handled.await),
        };
        match (&ended, context.call_end()) {
            (Ok(Err(panicked)), _) | (_, Some(CallEnd::Panicked(panicked))) => self.note_panic(context, panicked),
            (Err(_), None | Some(CallEnd::Cancelled | CallEnd::Returned(CloseCode::DONE))) => add(&counters.cancelled),
            // The calls of observers are none of the application's.
            _ if !streams.is_call => {}
            (_, None | Some(CallEnd::Returned(CloseCode::DONE))) => {}
            (_, Some(CallEnd::Cancelled)) => add(&counters.cancelled),
            (_, Some(CallEnd::Returned(CloseCode::FAILED))) => add(&counters.failures),
            (_, Some(CallEnd::Returned(CloseCode::OVERLOADED))) => add(&counters.overloaded),
            (_, Some(CallEnd::Returned(_))) => add(&counters.refused),
        }
    }
}
