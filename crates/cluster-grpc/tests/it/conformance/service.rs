//! The service that both transports serve. It does what each request says, and reports what it sees.

use std::future::{Ready, ready};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::future::Either;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use services::proto::interop::interop_server::Interop;
use services::proto::interop::{Nothing, Order, Payload, Then, Total};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::Service;

/// Metadata that comes back before the replies, and after them.
pub(super) const INITIAL: &str = "echo-initial";
pub(super) const TRAILING: &str = "echo-trailing-bin";

type Replies = BoxStream<'static, Result<Payload, Status>>;

#[derive(Clone)]
pub(crate) struct Obedient {
    notes: mpsc::Sender<String>,
    readers: Arc<Mutex<JoinSet<()>>>,
}

/// Reports that a call has ended on the server, in whatever way.
struct Running(Obedient);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.note("over");
    }
}

impl Obedient {
    pub(crate) fn new(notes: mpsc::Sender<String>) -> Self {
        Self { notes, readers: Arc::default() }
    }

    fn note(&self, what: impl Into<String>) {
        // Most cases do not listen.
        let _ = self.notes.try_send(what.into());
    }

    fn begin(&self) -> Running {
        self.note("began");
        Running(self.clone())
    }

    fn obey(&self, order: Order) -> Replies {
        self.note(format!("read {}", order.payload.len()));
        let end: Replies = match order.then() {
            Then::GoOn => stream::empty().boxed(),
            Then::Fail => stream::iter([Err(Status::unknown(order.message))]).boxed(),
            Then::Hang => stream::pending().boxed(),
            Then::Panic => stream::poll_fn(|_| panic!("as it was told")).boxed(),
        };
        stream::iter(order.replies).map(|len| Ok(Payload { payload: vec![0; len as usize] })).chain(end).boxed()
    }

    fn respond(&self, asked: &MetadataMap, replies: Replies) -> Response<Replies> {
        let running = self.begin();
        let trailers = asked.get_bin(TRAILING).map(|value| {
            let mut status = Status::new(Code::Ok, "");
            status.metadata_mut().insert_bin(TRAILING, value.clone());
            Err(status)
        });
        let replies = replies.chain(stream::iter(trailers)).inspect(move |_| _ = &running);
        let mut response = Response::new(replies.boxed());
        if let Some(value) = asked.get(INITIAL) {
            response.metadata_mut().insert(INITIAL, value.clone());
        }
        response
    }
}

#[tonic::async_trait]
impl Interop for Obedient {
    type DownloadStream = Replies;
    type ConverseStream = Replies;

    async fn empty(&self, _request: Request<Nothing>) -> Result<Response<Nothing>, Status> {
        Ok(Response::new(Nothing {}))
    }

    async fn unary(&self, request: Request<Order>) -> Result<Response<Payload>, Status> {
        let _running = self.begin();
        Ok(Response::new(self.obey(request.into_inner()).try_next().await?.unwrap_or_default()))
    }

    async fn upload(&self, request: Request<Streaming<Order>>) -> Result<Response<Total>, Status> {
        let _running = self.begin();
        let (mut orders, mut len) = (request.into_inner(), 0);
        while let Some(order) = orders.message().await? {
            len += order.payload.len() as u64;
            self.obey(order).try_next().await?;
        }
        Ok(Response::new(Total { len }))
    }

    async fn report(&self, request: Request<Streaming<Order>>) -> Result<Response<Nothing>, Status> {
        let (service, mut orders) = (Self::new(self.notes.clone()), request.into_inner());
        self.readers.lock().expect("nobody panics").spawn(async move {
            loop {
                match orders.message().await {
                    Ok(Some(order)) => service.note(format!("read {}", order.payload.len())),
                    Ok(None) => return service.note("the requests are complete"),
                    Err(status) => return service.note(format!("{:?}: {}", status.code(), status.message())),
                }
            }
        });
        Ok(Response::new(Nothing {}))
    }

    async fn download(&self, request: Request<Order>) -> Result<Response<Replies>, Status> {
        let (metadata, _extensions, order) = request.into_parts();
        Ok(self.respond(&metadata, self.obey(order)))
    }

    async fn converse(&self, request: Request<Streaming<Order>>) -> Result<Response<Replies>, Status> {
        let (service, (metadata, _extensions, orders)) = (self.clone(), request.into_parts());
        Ok(self.respond(&metadata, orders.map_ok(move |order| service.obey(order)).try_flatten().boxed()))
    }
}

/// A layer that knows only HTTP, as those for authorization do. It answers with the status in the header `answer-with`.
#[derive(Clone)]
pub(super) struct Gate<S>(pub(super) S);

impl<S: Service<http::Request<Body>, Response = http::Response<Body>>> Service<http::Request<Body>> for Gate<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<Ready<Result<S::Response, S::Error>>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(status) = request.headers().get("answer-with") else { return Either::Right(self.0.call(request)) };
        let response = http::Response::builder().status(status.as_bytes()).header("retry-after", "7");
        Either::Left(ready(Ok(response.body(Body::empty()).expect("a status"))))
    }
}
