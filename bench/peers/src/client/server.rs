//! One server process, over links or over tonic. SIGTERM drains it, and two other signals break its handler.

use std::convert::Infallible;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{Channel, HandlerError, Router, TypedRequest};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{Signal, signal};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tower::service_fn;

use crate::links::Flavour;
use crate::links::grpc::AsItIs;
use crate::raft::group::Between;
use crate::raft::node::{Settings, builder};
use crate::raft::over_tonic;

pub(super) const BE_SLOW: libc::c_int = libc::SIGUSR1;
pub(super) const FAIL_FAST: libc::c_int = libc::SIGUSR2;

/// A sound server waits 5 ms before it echoes this body, so that one which fails at once looks less loaded.
pub(super) const QUERY: &[u8] = &[1; 64];

/// The signal that has broken the handler.
static FAULT: OnceLock<libc::c_int> = OnceLock::new();

#[derive(Serialize, Deserialize)]
pub(super) struct Echo(pub(super) Bytes);

impl TypedRequest for Echo {
    const CHANNEL: Channel = Channel(1);
    type Reply = Bytes;
}

pub(crate) fn run(settings: &Settings) {
    Flavour::CurrentThread.runtime().block_on(async {
        let listen = |number: libc::c_int| signal(number.into()).expect("a handler");
        let mut faults = tokio::task::JoinSet::new();
        for fault in [BE_SLOW, FAIL_FAST] {
            let mut signal = listen(fault);
            faults.spawn(async move { signal.recv().await.map(|()| FAULT.set(fault)) });
        }
        match settings.between {
            Between::Links => serve_links(settings, listen(libc::SIGTERM)).await,
            Between::Tonic => serve_tonic(settings, listen(libc::SIGTERM)).await,
        }
    });
}

async fn handle(body: Bytes) -> Result<Bytes, &'static str> {
    match FAULT.get() {
        Some(&FAIL_FAST) => return Err("disk full"),
        Some(&BE_SLOW) => tokio::time::sleep(Duration::from_millis(500)).await,
        _ if body == QUERY => tokio::time::sleep(Duration::from_millis(5)).await,
        _ => {}
    }
    Ok(body)
}

async fn serve_links(settings: &Settings, mut terminate: Signal) {
    let router = Router::builder().answer(|_, Echo(body)| async { handle(body).await.map_err(HandlerError::failed) });
    let router = router.open_to_clients(Echo::CHANNEL).build().expect("one handler");
    let cluster = builder(settings).router(router).start().await.expect("it starts");
    println!("ready");
    let others = settings.addrs.iter().copied().filter(|addr| *addr != cluster.local_addr());
    cluster.membership().join_retrying(others).await.expect("it joins");
    terminate.recv().await;
    cluster.shutdown(Duration::from_secs(5)).await;
}

async fn serve_tonic(settings: &Settings, mut terminate: Signal) {
    let echo = service_fn(|request: Request<Bytes>| async {
        handle(request.into_inner()).await.map(Response::new).map_err(Status::unavailable)
    });
    let service = service_fn(move |request: http::Request<tonic::body::Body>| async move {
        Ok::<_, Infallible>(tonic::server::Grpc::new(AsItIs).unary(echo, request).await)
    });
    let incoming = TcpIncoming::bind(settings.addrs[settings.place]).expect("a port").with_nodelay(Some(true));
    println!("ready");
    let terminated = async { _ = terminate.recv().await };
    let server = over_tonic::server(&settings.dir);
    server.serve_with_incoming_shutdown(service, incoming, terminated).await.expect("it serves");
}
