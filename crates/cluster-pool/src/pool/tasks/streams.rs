//! Accepts the inbound streams of a link, and serves each in a task of its own.
//!
//! On a control link, a stream is one request, which the pool's owner answers. On the other links, it goes to the
//! pool's `StreamServer`, usually the router, unless it is a long answer to a request of this side.
//!
//! The link's task runs [`accept_streams`]. Each stream's task holds a [`Served`] to its end, which counts against
//! `streams_served_max`. The router offsets that with a guard of its own for a lane, for a stream that it passes to a
//! stream handler, and for a long request. At the limit nothing is accepted, not even a long answer. A one-way stream
//! begins with its purpose, a [`OneWay`], which is read without a timeout.
//!
//! A stream that is refused is ended with a code. `DRAINING` tells a requester that nothing was done, so it may be sent
//! only for a stream that nobody has acted on. On a control link, `Link::request` returns `RequestError::Frame` for
//! every code, so its caller must assume that the owner may have acted. Dropping a stream without `finish` tells the
//! peer that its data is incomplete.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_transport::{CloseCode, ConnectionError, LinkClass};
use cluster_types::limits::CONTROL_FRAME_LEN_MAX;
use tokio::sync::oneshot;

use crate::link::credit::Served;
use crate::link::{Link, LinkRecv, LinkStream, OneWay};
use crate::pool::event::{InboundRequest, PoolEvent};
use crate::pool::limit_counters::Limit;
use crate::pool::shared::Shared;
use crate::wire::frame::{read_frame_steadily, write_frame};

/// How long the owner has to answer a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when the link has ended.
pub(crate) async fn accept_streams(shared: &Arc<Shared>, link: &Link) -> ConnectionError {
    // Kept across iterations: one-way streams are rare, and creating this future anew would cost every request a
    // little.
    let mut uni = pin!(link.accept_uni());
    loop {
        // A peer's excess streams wait in the transport.
        link.wait_to_serve(shared.config.streams_served_max).await;
        let accepted = tokio::select! {
            biased;
            // Long answers first: they end work, where the others begin more.
            stream = &mut uni => {
                uni.set(link.accept_uni());
                stream.map(Inbound::Uni)
            }
            stream = link.accept_bi() => stream.map(Inbound::Bi),
        };
        match accepted {
            Ok(stream) => {
                shared.spawn_for(link.class(), serve_stream(Arc::clone(shared), link.begin_serving(), stream))
            }
            Err(error) => return error,
        }
    }
}

enum Inbound {
    Bi(LinkStream),
    Uni(LinkRecv),
}

async fn serve_stream(shared: Arc<Shared>, served: Served, stream: Inbound) {
    let link = served.link();
    let streams = &shared.serving.streams;
    // One-way streams are still served, because they may carry answers to this side's requests.
    if shared.shutdown.is_draining()
        && link.class() != LinkClass::Control
        && let Inbound::Bi(stream) = stream
    {
        // The stream was not read at all, and the code tells the peer so. If it is part of a large transfer, the other
        // streams of that would wait for it in vain, so they are ended too. On other links, that call does nothing.
        link.abandon_transfer(CloseCode::DRAINING);
        return stream.end(CloseCode::DRAINING);
    }
    let work = async {
        match (link.class(), stream) {
            (LinkClass::Control, Inbound::Bi(stream)) => serve_request(&shared, link, stream).await,
            (LinkClass::Control, Inbound::Uni(mut stream)) => stream.half.stop(CloseCode::UNSUPPORTED),
            (_, Inbound::Bi(stream)) => streams.serve(link, stream).await,
            (_, Inbound::Uni(stream)) => serve_one_way(&shared, link, stream).await,
        }
    };
    tokio::select! {
        biased;
        // `work` comes first: if it completes at once, the end of the pool need not be watched.
        () = work => {}
        () = shared.shutdown.stopped() => {}
    }
}

/// Serves a stream on which only the peer sends: a long answer to a request of this side, or an application's own
/// stream.
async fn serve_one_way(shared: &Shared, link: &Link, mut stream: LinkRecv) {
    match OneWay::read(&mut stream).await {
        Some(OneWay::Users) => shared.serving.streams.serve_uni(link, stream).await,
        // Hands the stream to the request that waits for it, which reads the answer itself.
        Some(OneWay::Answer(number)) => link.note_long_answer(number, stream),
        // The purpose is unknown, or could not be read.
        None => stream.half.stop(CloseCode::UNSUPPORTED),
    }
}

/// Reads one frame, passes it to the owner and writes the answer. An error ends only this stream.
async fn serve_request(shared: &Shared, link: &Link, mut stream: LinkStream) {
    // The read may take any time, but fails if no byte arrives for this long.
    let silence = shared.config.first_frame_timeout;
    let frame = match read_frame_steadily(&mut *stream.recv, CONTROL_FRAME_LEN_MAX, silence).await {
        Ok(frame) => frame,
        Err(error) => {
            let error = cluster_identity::internal::display_chain(&error);
            tracing::warn!(peer = %link.node(), %error, "a control stream could not be read");
            return stream.end(CloseCode::PROTOCOL);
        }
    };
    let (answer, answered) = oneshot::channel();
    let request = InboundRequest { link: link.clone(), frame, answer };
    if shared.events.try_send(PoolEvent::Request(request)).is_err() {
        shared.limit_counters.note(Limit::ControlRequests);
        return stream.end(CloseCode::OVERLOADED);
    }
    match tokio::time::timeout(ANSWER_TIMEOUT, answered).await {
        Ok(Ok(answer)) => {
            if write_frame(&mut *stream.send, answer.kind, &answer.body).await.is_ok() {
                stream.send.finish();
            }
        }
        Ok(Err(_dropped)) => stream.end(CloseCode::UNSUPPORTED),
        // The code is the same as for a full queue, but here the owner has the request, and may still act on it.
        Err(_elapsed) => stream.end(CloseCode::OVERLOADED),
    }
}
