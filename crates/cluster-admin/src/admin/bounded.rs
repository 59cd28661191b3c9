//! Admission to the admin server: a limited number of connections, one request on each, deadlines for slow clients, and
//! no requests from web pages.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::TryFutureExt as _;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::Sleep;

use super::BODY_LEN_MAX;
use super::answers::Refused;
use super::backlog::Backlog;
use super::listening::{Listening, Stream};

/// Concurrent connections. A further one takes the place of the oldest that has not asked anything yet; if all have, it
/// waits.
const PLACES: usize = 64 + super::locks::clients::CLIENTS_MAX;

/// How long a client may take to send the head of a request, and then its body.
const QUESTION: Duration = Duration::from_secs(5);

/// How long a connection may last on a server without streaming responses.
const ANSWER: Duration = Duration::from_secs(30);

/// How long a client may leave a response unread once its buffers are full.
const UNREAD: Duration = Duration::from_secs(30);

/// The delay before accepting again after the system has refused a connection.
const AGAIN: Duration = Duration::from_millis(100);

/// What some editors and shells put before a text.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// HTTP with a deadline for the head, and one request on each connection, so that the response frees its place.
pub(super) fn http() -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(QUESTION).keep_alive(false);
    http
}

/// A listener with a limit on concurrent connections.
#[derive(Debug)]
pub(super) struct BoundedListener {
    listener: Listening,
    places: Arc<Semaphore>,
    /// Connections that have not sent the head of a request yet, oldest first. Dropping a sender ends one.
    silent: VecDeque<oneshot::Sender<()>>,
    /// How long a connection may last in all.
    lasts: Duration,
}

impl BoundedListener {
    pub(super) fn new(listener: Listening) -> Self {
        Self { listener, places: Arc::new(Semaphore::new(PLACES)), silent: VecDeque::new(), lasts: Duration::MAX }
    }

    /// For any client, including those that do not read their response.
    pub(super) fn for_all(listener: Listening) -> Self {
        Self { lasts: ANSWER, ..Self::new(listener) }
    }

    pub(super) fn local_addr(&self) -> io::Result<String> {
        self.listener.place()
    }

    /// Answers requests until `stop` gets a message or loses its sender, then finishes those in flight.
    pub(super) async fn serve(mut self, router: Router, mut stop: oneshot::Receiver<()>) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                _ = &mut stop => break,
                connection = self.accept() => connections.spawn(connection.serve(router.clone())),
            };
            while connections.try_join_next().is_some() {}
            // Lets the connection read its request, before a burst of others could evict it as silent.
            tokio::task::yield_now().await;
        }
        drop(self);
        while connections.join_next().await.is_some() {}
    }

    async fn accept(&mut self) -> Connection {
        let stream = self.next().await;
        let place = self.place().await;
        let (evict, evicted) = oneshot::channel();
        self.silent.push_back(evict);
        Connection {
            stream: BoundedStream { stream, unread: None, backlog: Arc::default(), _place: place },
            evicted,
            lasts: self.lasts,
        }
    }

    /// A place for the next connection: a free one, or that of the oldest silent connection.
    async fn place(&mut self) -> Option<OwnedSemaphorePermit> {
        self.silent.retain(|silent| !silent.is_closed());
        if self.places.available_permits() == 0 {
            self.silent.pop_front();
        }
        // The semaphore is never closed.
        Arc::clone(&self.places).acquire_owned().await.ok()
    }

    /// The next connection. If the system refuses one, for example because the process has no descriptors left, this
    /// logs an error and retries until it succeeds.
    async fn next(&self) -> Box<dyn Stream> {
        let mut has_warned = false;
        loop {
            match self.listener.accept().await {
                Ok(accepted) => {
                    if has_warned {
                        tracing::warn!("accepting connections on the admin address again");
                    }
                    return accepted;
                }
                // The client has gone away.
                Err(error) if is_of_the_caller(&error) => {}
                Err(error) => {
                    if !has_warned {
                        tracing::error!(%error, "cannot accept connections on the admin address; retrying every 100 ms");
                        has_warned = true;
                    }
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }
}

/// Whether only this one connection failed, and not the listener.
fn is_of_the_caller(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// A connection that has a place.
struct Connection {
    stream: BoundedStream,
    evicted: oneshot::Receiver<()>,
    lasts: Duration,
}

impl Connection {
    async fn serve(self, router: Router) {
        let Self { stream, evicted, lasts } = self;
        let asked = Notify::new();
        let router = TowerToHyperService::new(router);
        let backlog = Arc::clone(&stream.backlog);
        let service = service_fn(|request| {
            asked.notify_one();
            let backlog = Arc::clone(&backlog);
            router.call(request).map_ok(|response| backlog.follow(response))
        });
        let is_evicted = async {
            tokio::select! {
                biased;
                () = asked.notified() => false,
                _ = evicted => true,
            }
        };
        let answering = http().serve_connection(TokioIo::new(stream), service);
        tokio::select! {
            biased;
            // A failure concerns only this client.
            _ = tokio::time::timeout(lasts, answering) => {}
            true = is_evicted => {}
        }
    }
}

/// A stream whose writes fail when the client has stopped reading.
struct BoundedStream {
    stream: Box<dyn Stream>,
    /// Runs while the client does not read.
    unread: Option<Pin<Box<Sleep>>>,
    backlog: Arc<Backlog>,
    _place: Option<OwnedSemaphorePermit>,
}

impl AsyncRead for BoundedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for BoundedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.backlog.set_full(written.is_pending());
        if written.is_ready() || self.backlog.is_allowed() {
            self.unread = None;
        } else {
            let unread = self.unread.get_or_insert_with(|| Box::pin(tokio::time::sleep(UNREAD)));
            if unread.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Rejects requests that a browser makes for a web page: pages can reach loopback without their user's consent.
pub(super) async fn guard(request: Request, next: Next) -> Response {
    match judge(request.method(), request.headers()) {
        Ok(()) => whole_request(request, next).await,
        Err(why) => Refused::new(StatusCode::FORBIDDEN, why).into_response(),
    }
}

/// The same where browsers cannot connect.
pub(super) async fn whole_request(request: Request, next: Next) -> Response {
    match whole(request).await {
        Ok(request) => next.run(request).await,
        Err(refused) => refused.into_response(),
    }
}

/// Reads the whole body, which must arrive within [`QUESTION`].
async fn whole(request: Request) -> Result<Request, Refused> {
    let (head, body) = request.into_parts();
    match tokio::time::timeout(QUESTION, to_bytes(body, BODY_LEN_MAX)).await {
        Ok(Ok(body)) => {
            let text = body.slice_ref(body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&body));
            Ok(Request::from_parts(head, Body::from(text)))
        }
        Ok(Err(_broken_or_too_long)) => {
            let most = BODY_LEN_MAX / (1024 * 1024);
            Err(Refused::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body is cut short, or longer than {most} MiB"),
            ))
        }
        Err(_elapsed) => {
            Err(Refused::new(StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {QUESTION:?}")))
        }
    }
}

fn judge(method: &Method, headers: &HeaderMap) -> Result<(), &'static str> {
    let text = |name| headers.get(name).map(|value: &header::HeaderValue| value.to_str().unwrap_or_default());
    if !text(header::HOST).is_some_and(is_loopback) {
        return Err(
            "the Host header must be a loopback address or localhost: any other name could be a DNS rebinding attack",
        );
    }
    if headers.contains_key(header::ORIGIN) {
        return Err("requests from web pages are rejected: this API is for programs on this machine");
    }
    // The agent's own page may read, but change nothing.
    let is_own = |site: &str| site == "none" || (site == "same-origin" && method == Method::GET);
    if text(header::HeaderName::from_static("sec-fetch-site")).is_some_and(|site| !is_own(site)) {
        return Err("requests from web pages are rejected: this API is for programs on this machine");
    }
    Ok(())
}

/// Whether a `Host` header names this machine and cannot mean another.
fn is_loopback(host: &str) -> bool {
    if let Some(rest) = host.strip_prefix('[') {
        return rest.split(']').next().and_then(|ip| ip.parse::<IpAddr>().ok()).is_some_and(|ip| ip.is_loopback());
    }
    let name = host.rsplit_once(':').map_or(host, |(name, _port)| name);
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests;
