//! Admission to the admin server: a limited number of connections, one request on each, deadlines for slow clients, and
//! no requests from web pages.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::serve::Listener;
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;

use super::BODY_LEN_MAX;
use super::answers::Refused;
use super::listening::{Listening, Stream};

/// Concurrent connections. A further one takes the place of the oldest that has not asked anything yet; if all have, it
/// waits.
const PLACES: usize = 64;

/// How long a client may take to send the head of a request, and then its body.
pub(super) const QUESTION: Duration = Duration::from_secs(5);

/// How long a connection may last on a server without streaming responses.
const ANSWER: Duration = Duration::from_secs(30);

/// How long a client may leave a response unread once its buffers are full.
const UNREAD: Duration = Duration::from_secs(30);

/// The delay before accepting again after the system has refused a connection.
const AGAIN: Duration = Duration::from_millis(100);

/// The end of a request's head.
const END_OF_HEAD: &[u8; 4] = b"\r\n\r\n";

/// A listener with a limit on concurrent connections.
#[derive(Debug)]
pub(super) struct BoundedListener {
    listener: Listening,
    places: Arc<Semaphore>,
    /// Connections that have not sent the head of a request yet, oldest first.
    silent: VecDeque<Weak<Silent>>,
    /// How long a connection may last in all.
    lasts: Option<Duration>,
}

/// A connection on which no request has arrived yet.
#[derive(Debug, Default)]
struct Silent {
    /// Its place is needed for another one.
    is_over: AtomicBool,
    reader: AtomicWaker,
}

impl BoundedListener {
    pub(super) fn new(listener: Listening) -> Self {
        Self { listener, places: Arc::new(Semaphore::new(PLACES)), silent: VecDeque::new(), lasts: None }
    }

    /// For any client, including those that do not read their response.
    pub(super) fn for_all(listener: Listening) -> Self {
        Self { lasts: Some(ANSWER), ..Self::new(listener) }
    }
}

impl BoundedListener {
    /// A place for the next connection: a free one, or that of the oldest silent connection.
    async fn place(&mut self) -> Option<OwnedSemaphorePermit> {
        self.silent.retain(|silent| silent.strong_count() > 0);
        if self.places.available_permits() == 0
            && let Some(oldest) = self.silent.pop_front().and_then(|oldest| oldest.upgrade())
        {
            oldest.is_over.store(true, Ordering::Release);
            oldest.reader.wake();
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

impl Listener for BoundedListener {
    type Io = BoundedStream;
    type Addr = String;

    async fn accept(&mut self) -> (BoundedStream, String) {
        let stream = self.next().await;
        let place = self.place().await;
        let silent = Arc::<Silent>::default();
        self.silent.push_back(Arc::downgrade(&silent));
        let waiting = Some((Box::pin(tokio::time::sleep(QUESTION)), silent));
        let ends = self.lasts.map(|span| Box::pin(tokio::time::sleep(span)));
        let inside = BoundedStream { stream, waiting, seen: 0, has_begun: false, unread: None, ends, _place: place };
        (inside, String::new())
    }

    fn local_addr(&self) -> io::Result<String> {
        self.listener.place()
    }
}

/// An accepted connection, with its permit.
pub(super) struct BoundedStream {
    stream: Box<dyn Stream>,
    /// Until the head of the request has arrived: its deadline, and whether the place is needed.
    waiting: Option<(Pin<Box<Sleep>>, Arc<Silent>)>,
    /// How many bytes of [`END_OF_HEAD`] have matched so far.
    seen: usize,
    /// Whether anything has arrived except empty lines, which are ignored before a request.
    has_begun: bool,
    /// Runs while the client does not read.
    unread: Option<Pin<Box<Sleep>>>,
    /// The deadline of the whole connection, on servers without streaming responses.
    ends: Option<Pin<Box<Sleep>>>,
    _place: Option<OwnedSemaphorePermit>,
}

impl BoundedStream {
    /// Fails once the connection has lasted too long.
    fn in_time(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let is_over = self.ends.as_mut().is_some_and(|ends| ends.as_mut().poll(cx).is_ready());
        if is_over { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    /// Looks for the end of the head in the bytes just read.
    fn note_read(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.has_begun |= !matches!(byte, b'\r' | b'\n');
            if !self.has_begun {
                continue;
            }
            self.seen = match (*byte == END_OF_HEAD[self.seen], *byte) {
                (true, _) => self.seen + 1,
                (false, b'\r') => 1,
                (false, _) => 0,
            };
            if self.seen == END_OF_HEAD.len() {
                self.waiting = None;
                return;
            }
        }
    }
}

impl AsyncRead for BoundedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.in_time(cx)?;
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if self.waiting.is_some() {
            self.note_read(&buf.filled()[before..]);
        }
        if let Some((deadline, silent)) = &mut self.waiting {
            silent.reader.register(cx.waker());
            if silent.is_over.load(Ordering::Acquire) || deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl AsyncWrite for BoundedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.in_time(cx)?;
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        if written.is_ready() {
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

/// Answers one request and closes the connection, which frees its permit.
pub(super) async fn one_request(request: Request, next: Next) -> Response {
    closing(next.run(request).await)
}

/// Rejects requests that a browser makes for a web page: pages can reach loopback without their user's consent. Each
/// connection carries one request, so that its permit is freed after the response.
pub(super) async fn guard(request: Request, next: Next) -> Response {
    match judge(request.method(), request.headers()) {
        Ok(()) => whole_request(request, next).await,
        Err(why) => closing(Refused::new(StatusCode::FORBIDDEN, why).into_response()),
    }
}

/// The same where browsers cannot connect.
pub(super) async fn whole_request(request: Request, next: Next) -> Response {
    closing(match whole(request).await {
        Ok(request) => next.run(request).await,
        Err(refused) => refused.into_response(),
    })
}

fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    response
}

/// Reads the whole body, which must arrive within [`QUESTION`].
async fn whole(request: Request) -> Result<Request, Refused> {
    let (head, body) = request.into_parts();
    match tokio::time::timeout(QUESTION, to_bytes(body, BODY_LEN_MAX)).await {
        Ok(Ok(body)) => Ok(Request::from_parts(head, Body::from(body))),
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
