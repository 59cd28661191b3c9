//! Passes raw streams to their handlers.

use super::read_ahead::ReadAhead;
use super::stats::add;
use super::{Router, end};
use crate::context::Context;
use crate::frame::{FrameBuffer, SILENCE_MAX};
use crate::link::stripes::join;
use crate::link::{Link, LinkStream};
use crate::transport::{CloseCode, LinkClass, StreamPriority};

impl Router {
    pub(super) async fn serve_stream(
        &self,
        link: &Link,
        mut stream: LinkStream,
        context: &Context,
        read: &FrameBuffer,
    ) {
        if self.0.streams.has(context.channel()) {
            // Bytes that were read along with the first frame belong to the handler.
            stream.recv = Box::new(ReadAhead::new(read.rest(), stream.recv));
            stream.send.set_priority(StreamPriority::Bulk);
            if link.class() == LinkClass::Bulk {
                let Ok(others) = tokio::time::timeout(SILENCE_MAX, link.stripes()).await else {
                    self.note_violation(link, &"a large transfer of which a part is missing");
                    return end(stream, CloseCode::PROTOCOL);
                };
                stream = join([stream].into_iter().chain(others).collect());
            }
        }
        self.handle_stream(context, stream).await;
    }

    /// Passes a stream to its handler, until it returns or the deadline passes.
    pub(crate) async fn handle_stream(&self, context: &Context, stream: LinkStream) {
        let Some(handler) = self.0.streams.get(context.channel()) else {
            add(&self.0.counters.refused);
            return end(stream, CloseCode::UNSUPPORTED);
        };
        let handled = self.guarded(context, handler.handle_stream(context, stream));
        let ended = match context.deadline() {
            Some(deadline) => tokio::time::timeout_at(deadline, handled).await,
            None => Ok(handled.await),
        };
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(panicked)) => self.note_panic(context, &panicked),
            Err(_elapsed) => add(&self.0.counters.cancelled),
        }
    }
}
