//! The serving side: runs the services that tonic generates on a node's links.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use cluster_manager::pool::link::{Link, LinkStream};
use cluster_manager::pool::router::{ChannelTaken, StreamHandler};
use cluster_manager::pool::transport::{CloseCode, SendHalf};
use cluster_manager::{Cluster, Context};
use futures_util::FutureExt;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::layer::util::Identity;
use tower::{BoxError, Layer};
use tower_service::Service;

use crate::receiving::Receiving;
use crate::sending::{self, Unsent};
use crate::{CHANNEL, metadata, status};

type Answering = Pin<Box<dyn Future<Output = http::Response<Body>> + Send>>;
type Serve = Arc<dyn Fn(http::Request<Body>) -> Answering + Send + Sync>;

/// The gRPC services that a node offers.
///
/// Each request has its [`Context`] among its extensions, with the name of the caller. [`Cluster::of`] returns the
/// cluster itself.
#[derive(Clone, Default)]
pub struct Services(Table);

#[derive(Clone, Default)]
struct Table {
    by_name: BTreeMap<&'static str, Serve>,
    open_to_clients: BTreeSet<String>,
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.by_name.keys()).finish()
    }
}

/// Starts serving gRPC calls from other members, and from clients where a service is [open to them](Services::open_to_clients).
///
/// # Errors
/// If the node already serves gRPC.
pub fn serve(cluster: &Cluster, services: Services) -> Result<(), ChannelTaken> {
    cluster.router().on_stream(CHANNEL, services.handler())
}

impl Services {
    /// No services.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a generated service, such as `GreeterServer::new(greeter)` or one made `with_interceptor`. It replaces a
    /// service of the same name.
    #[must_use]
    pub fn with<S, B>(self, service: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<B>, Error: Into<BoxError>, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.with_layer(Identity::new(), service)
    }

    /// As [`with`](Self::with), inside a tower layer, or several in a `ServiceBuilder`. An error of a layer becomes the
    /// status of the call: `DEADLINE_EXCEEDED` for tower's `timeout`, `RESOURCE_EXHAUSTED` for `load_shed`, a [`Status`]
    /// as it is, and `UNKNOWN` for anything else. An HTTP status such as 401 or 503 becomes the code that tonic makes of it.
    #[must_use]
    pub fn with_layer<S, T, B>(mut self, layer: impl Layer<S, Service = T>, service: S) -> Self
    where
        S: NamedService,
        T: Service<http::Request<Body>, Response = http::Response<B>, Error: Into<BoxError>, Future: Send>,
        T: Clone + Send + Sync + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let service = layer.layer(service);
        let serve = move |request| {
            let mut service = service.clone();
            let answer = async move {
                poll_fn(|cx| service.poll_ready(cx)).await.map_err(status::of_layer)?;
                service.call(request).await.map_err(status::of_layer)
            };
            Box::pin(answer.map(|answer| answer.map_or_else(Status::into_http, |response| response.map(Body::new))))
                as Answering
        };
        self.0.by_name.insert(S::NAME, Arc::new(serve));
        self
    }

    /// Lets every client of the cluster call the service of this name, such as `greeter_server::SERVICE_NAME`. For any
    /// other service, a client gets `PERMISSION_DENIED`, and no layer or interceptor runs.
    ///
    /// A client may have the name of a member. To tell callers apart, use [`Context::is_client`].
    #[must_use]
    pub fn open_to_clients(mut self, service: &str) -> Self {
        self.0.open_to_clients.insert(service.to_owned());
        self
    }

    /// A handler to register for the [channel](CHANNEL) on a router, for a node that has not started yet.
    #[must_use]
    pub fn handler(self) -> Arc<dyn StreamHandler> {
        Arc::new(self)
    }

    /// Calls the requested service.
    async fn answer(&self, context: &Context, receiving: Receiving) -> http::Response<Body> {
        let path = context.headers().text(metadata::PATH).unwrap_or_default();
        let name = path.trim_start_matches('/').split('/').next().unwrap_or_default();
        // Before the look-up, so that a client does not learn which services the members have.
        if context.is_client() && !self.0.open_to_clients.contains(name) {
            let words = format!("only members may call this: the server needs `Services::open_to_clients({name:?})`");
            return Status::permission_denied(words).into_http();
        }
        let Some(serve) = self.0.by_name.get(name) else {
            return Status::unimplemented(format!("unknown service {name:?}")).into_http();
        };
        match request(context, path, receiving) {
            Ok(request) => serve(request).await,
            Err(status) => status.into_http(),
        }
    }
}

fn request(context: &Context, path: &str, receiving: Receiving) -> Result<http::Request<Body>, Status> {
    let mut request = http::Request::new(Body::new(Asked(receiving)));
    *request.method_mut() = http::Method::POST;
    // Layers that serve both gRPC and gRPC-Web tell them apart by the version.
    *request.version_mut() = http::Version::HTTP_2;
    *request.uri_mut() =
        path.parse().map_err(|e| Status::unimplemented(format!("{path:?} is not a valid method path: {e}")))?;
    *request.headers_mut() = metadata::read(context.headers())?;
    request.extensions_mut().insert(context.clone());
    Ok(request)
}

#[async_trait]
impl StreamHandler for Services {
    async fn handle_stream(&self, context: &Context, stream: LinkStream) {
        let LinkStream { mut send, recv } = stream;
        let answered = self.answer_on(&mut *send, context, Receiving::new(recv));
        let answered = match context.deadline() {
            Some(deadline) => tokio::time::timeout_at(deadline, answered).await,
            None => Ok(answered.await),
        };
        let Ok(answered) = answered else { return send.reset(CloseCode::DEADLINE) };
        match answered {
            Ok(panic) => {
                send.finish();
                // If the link is about to close, wait until the caller has received everything, or the link has ended.
                if context.link().is_some_and(Link::is_winding_down) {
                    poll_fn(|cx| send.poll_stopped(cx)).await;
                }
                // The router counts and logs the panic.
                if let Some(panic) = panic {
                    std::panic::resume_unwind(panic);
                }
            }
            Err(Unsent::Unread(error)) => {
                tracing::debug!(peer = %context.node(), %error, "the caller is no longer reading the response")
            }
            Err(Unsent::Failed(status)) => {
                tracing::warn!(peer = %context.node(), %status, "an answer cannot be sent");
                send.reset(CloseCode::FAILED);
            }
        }
    }
}

type Panic = Box<dyn Any + Send>;

impl Services {
    /// Answers a call. If the service panics, the caller gets an error status, and the panic is returned.
    async fn answer_on(
        &self,
        send: &mut dyn SendHalf,
        context: &Context,
        receiving: Receiving,
    ) -> Result<Option<Panic>, Unsent> {
        let answer = AssertUnwindSafe(self.answer(context, receiving)).catch_unwind();
        let response = tokio::select! {
            biased;
            answer = answer => answer,
            // The caller has gone away.
            _ = poll_fn(|cx| send.poll_stopped(cx)) => return Ok(None),
        };
        let (response, panic) = match response {
            Ok(response) => (response, None),
            Err(panic) => (panicked().into_http(), Some(panic)),
        };
        Ok(say(send, response).await?.or(panic))
    }
}

fn panicked() -> Status {
    Status::internal("the service panicked")
}

/// Sends a response. If its stream panics, the caller gets an error status, and the panic is returned.
async fn say(send: &mut dyn SendHalf, response: http::Response<Body>) -> Result<Option<Panic>, Unsent> {
    let (parts, body) = response.into_parts();
    let mut out = BytesMut::new();
    if let Err(status) = metadata::framed_with_status(&mut out, metadata::HEADERS, parts.headers) {
        return send_status(send, status).await.map(|()| None);
    }
    let sent = match parts.status {
        http::StatusCode::OK => AssertUnwindSafe(sending::send(send, &mut out, body)).catch_unwind().await,
        // The body is a page for people. A `grpc-status` among the headers comes first for the caller.
        other => Ok(Err(Unsent::Failed(status::of_http(other)))),
    };
    let (trailers, panic) = match sent {
        Ok(Ok(trailers)) => (trailers, None),
        Ok(Err(Unsent::Failed(status))) => (trailers_of(&status), None),
        Ok(Err(unread)) => return Err(unread),
        Err(panic) => (trailers_of(&panicked()), Some(panic)),
    };
    if let Err(status) = metadata::framed_with_status(&mut out, metadata::TRAILERS, trailers) {
        metadata::framed(&mut out, metadata::TRAILERS, &trailers_of(&status)).map_err(Unsent::Failed)?;
    }
    sending::write(send, &mut out).await?;
    Ok(panic)
}

/// Sends only a status, in place of a response that cannot be sent.
async fn send_status(send: &mut dyn SendHalf, status: Status) -> Result<(), Unsent> {
    let mut out = BytesMut::new();
    metadata::framed(&mut out, metadata::HEADERS, &http::HeaderMap::new()).map_err(Unsent::Failed)?;
    metadata::framed(&mut out, metadata::TRAILERS, &trailers_of(&status)).map_err(Unsent::Failed)?;
    Ok(sending::write(send, &mut out).await?)
}

fn trailers_of(status: &Status) -> http::HeaderMap {
    let mut trailers = http::HeaderMap::new();
    if status.add_header(&mut trailers).is_err() {
        // The status is no valid header: send its code alone.
        let _ = Status::new(status.code(), "").add_header(&mut trailers);
    }
    trailers
}

/// The body of a request.
struct Asked(Receiving);

impl http_body::Body for Asked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match ready!(self.0.poll_any(cx)) {
            Ok(bytes) => bytes.map(|bytes| Ok(Frame::data(bytes))),
            Err(error) => Some(Err(status::of_request(&error))),
        })
    }
}
