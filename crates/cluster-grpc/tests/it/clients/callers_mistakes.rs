//! What one caller's bad input provokes is neither retried nor held against a server.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cluster_grpc::{Services, client_channel, serve};
use cluster_manager::Retry;
use services::proto::interop::interop_client::InteropClient;
use services::proto::interop::interop_server::{InteropServer, SERVICE_NAME};
use services::proto::interop::{Nothing, Order, Then};
use tokio::sync::mpsc;
use tonic::codegen::http;
use tonic::{Code, Status};
use tower::util::MapRequestLayer;

use super::{Rig, S, in_turns};
use crate::conformance::service::Obedient;

/// All three servers answer every call with this status, and the client retries whatever it may.
async fn answering(status: &Status) -> Rig {
    let mut rig = Rig::new(in_turns).await;
    for (index, node) in rig.nodes.iter().enumerate() {
        let (calls, status) = (Arc::clone(&rig.calls), status.clone());
        let service = InteropServer::with_interceptor(Obedient::new(mpsc::channel(1).0), move |_| {
            calls[index].fetch_add(1, Ordering::Relaxed);
            Err(status.clone())
        });
        serve(node, Services::new().with(service).open_to_clients(SERVICE_NAME)).unwrap();
    }
    rig.client = InteropClient::new(client_channel(&rig.manager).with_retry(Retry::Always));
    rig
}

/// Each length of the prefix moves the cut to another byte of an escape or a character.
fn long_messages() -> impl Iterator<Item = String> {
    let ends = ["field x: bad\n".repeat(500), "あ".repeat(920), "🦀%".repeat(600), "x".repeat(100_000)];
    ends.into_iter().flat_map(|end| (0..15).map(move |len| "p".repeat(len) + &end))
}

#[track_caller]
fn assert_shortened(got: &Status, code: Code, whole: &str) {
    assert_eq!(got.code(), code, "{got}");
    let kept = got.message().strip_suffix("...").expect("the cut is marked");
    // No byte takes more than three in percent-encoding.
    assert!(whole.starts_with(kept) && kept.len() > 8_000 / 3, "{} bytes are kept", kept.len());
}

#[tokio::test(start_paused = true)]
async fn a_status_with_a_long_message_keeps_its_code_and_counts_against_no_server() {
    let message = "field x: bad\n".repeat(500);
    let mut rig = answering(&Status::invalid_argument(&message)).await;
    for _ in 0..30 {
        assert_shortened(&rig.client.empty(Nothing {}).await.unwrap_err(), Code::InvalidArgument, &message);
    }
    assert_eq!((rig.take_calls(), rig.avoided()), ([10; 3], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_long_message_is_cut_between_characters_in_the_headers_and_in_the_trailers() {
    let mut rig = Rig::serving(in_turns).await;
    for message in long_messages() {
        let order = Order { then: Then::Fail.into(), message: message.clone(), ..Order::default() };
        assert_shortened(&rig.client.unary(order.clone()).await.unwrap_err(), Code::Unknown, &message);
        let mut replies = rig.client.download(Order { replies: vec![1], ..order }).await.unwrap().into_inner();
        replies.message().await.unwrap().expect("the reply comes first");
        assert_shortened(&replies.message().await.unwrap_err(), Code::Unknown, &message);
    }
}

#[tokio::test(start_paused = true)]
async fn long_details_are_dropped_and_the_message_and_metadata_stay() {
    let mut status = Status::with_details(Code::NotFound, "no such row", Bytes::from(vec![7; 7_000]));
    status.metadata_mut().insert("table", "orders".parse().unwrap());
    let got = answering(&status).await.client.empty(Nothing {}).await.unwrap_err();
    assert_eq!((got.code(), got.message(), got.details()), (Code::NotFound, "no such row", &[][..]));
    assert_eq!(got.metadata().get("table").unwrap(), "orders");
}

#[tokio::test(start_paused = true)]
async fn a_pushback_that_is_no_delay_forbids_retries() {
    // By default, a call has three retries.
    for (pushback, attempts) in [("-1", 1), ("never", 1), ("0", 4), ("20", 4)] {
        let mut status = Status::unavailable("busy");
        status.metadata_mut().insert("grpc-retry-pushback-ms", pushback.parse().unwrap());
        let mut rig = answering(&status).await;
        assert_eq!(rig.client.empty(Nothing {}).await.unwrap_err().code(), Code::Unavailable);
        assert_eq!(rig.take_calls().iter().sum::<usize>(), attempts, "{pushback}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_without_time_fails_before_a_server_is_chosen() {
    let rig = Rig::serving(in_turns).await;
    for is_stream in [false, true] {
        assert_eq!(rig.send(Then::GoOn, is_stream, S).await, Code::Ok);
        for _ in 0..50 {
            assert_eq!(rig.send(Then::GoOn, is_stream, Duration::ZERO).await, Code::DeadlineExceeded);
        }
        assert_eq!(rig.send(Then::GoOn, is_stream, S).await, Code::Ok);
        assert_eq!((rig.take_calls().iter().sum::<usize>(), rig.avoided()), (2, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_layer_sees_a_request_of_http_2() {
    let mut rig = Rig::new(in_turns).await;
    let check = MapRequestLayer::new(|request: http::Request<tonic::body::Body>| {
        assert_eq!(request.version(), http::Version::HTTP_2);
        request
    });
    for node in &rig.nodes {
        let service = InteropServer::new(Obedient::new(mpsc::channel(1).0));
        serve(node, Services::new().with_layer(check.clone(), service).open_to_clients(SERVICE_NAME)).unwrap();
    }
    rig.client.empty(Nothing {}).await.unwrap();
}
