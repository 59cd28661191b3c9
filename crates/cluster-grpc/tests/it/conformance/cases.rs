//! What a client does in each case. Each returns what it has observed, in words.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use services::proto::interop::{Nothing, Order, Payload, Then};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use super::rig::Rig;
use super::service::{INITIAL, TRAILING};

/// The sizes of gRPC's interoperability tests.
const REQUESTS: [usize; 4] = [27_182, 8, 1_828, 45_904];
const REPLIES: [u32; 4] = [31_415, 9, 2_653, 58_979];

const DEADLINE: Duration = Duration::from_secs(1);

fn order(len: usize, replies: &[u32], then: Then) -> Order {
    Order { payload: vec![0; len], replies: replies.to_vec(), then: then.into(), message: String::new() }
}

fn orders() -> (mpsc::Sender<Order>, ReceiverStream<Order>) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, ReceiverStream::new(receiver))
}

fn code<T>(ended: Result<T, Status>) -> String {
    ended.map_or_else(|status| format!("{:?}", status.code()), |_| "Ok".to_owned())
}

/// The length of each reply, and then the code.
async fn replies(response: Result<Response<Streaming<Payload>>, Status>) -> String {
    let mut lens = Vec::new();
    let ended = async {
        let mut replies = response?.into_inner();
        while let Some(reply) = replies.message().await? {
            lens.push(reply.payload.len());
        }
        Ok(())
    };
    let ended = code(ended.await);
    format!("{lens:?} {ended}")
}

pub(super) async fn empty_unary(mut rig: Rig) -> String {
    code(rig.client.empty(Nothing {}).await)
}

pub(super) async fn large_unary(mut rig: Rig) -> String {
    let reply = rig.client.unary(order(271_828, &[314_159], Then::GoOn)).await.expect("a reply").into_inner();
    rig.seen("read 271828").await;
    reply.payload.len().to_string()
}

pub(super) async fn messages_over_the_limit(mut rig: Rig) -> String {
    let asked = code(rig.client.unary(order(5_000_000, &[], Then::GoOn)).await);
    format!("{asked}, {}", code(rig.client.unary(order(0, &[5_000_000], Then::GoOn)).await))
}

pub(super) async fn client_streaming(mut rig: Rig) -> String {
    let total = rig.client.upload(stream::iter(REQUESTS.map(|len| order(len, &[], Then::GoOn)))).await;
    total.expect("a reply").into_inner().len.to_string()
}

pub(super) async fn server_streaming(mut rig: Rig) -> String {
    replies(rig.client.download(order(0, &REPLIES, Then::GoOn)).await).await
}

pub(super) async fn ping_pong(mut rig: Rig) -> String {
    let (say, said) = orders();
    let (mut heard, mut lens) = (rig.client.converse(said).await.expect("it begins").into_inner(), Vec::new());
    for (len, reply) in REQUESTS.into_iter().zip(REPLIES) {
        say.send(order(len, &[reply], Then::GoOn)).await.expect("it is read");
        lens.push(heard.message().await.expect("no error").expect("a reply").payload.len());
    }
    drop(say);
    format!("{lens:?} {:?}", heard.message().await.expect("no error"))
}

pub(super) async fn empty_stream(mut rig: Rig) -> String {
    replies(rig.client.converse(stream::empty()).await).await
}

pub(super) async fn custom_metadata(mut rig: Rig) -> String {
    let mut request = Request::new(stream::iter([order(1, &[1], Then::GoOn)]));
    request.metadata_mut().insert(INITIAL, MetadataValue::from_static("first"));
    request.metadata_mut().insert_bin(TRAILING, MetadataValue::from_bytes(&[0xab, 0, 0xff]));
    let (initial, mut heard, _extensions) = rig.client.converse(request).await.expect("it begins").into_parts();
    let trailers = heard.trailers().await.expect("no error").expect("trailers");
    let trailing = trailers.get_bin(TRAILING).map(|value| value.to_bytes().expect("base64").to_vec());
    format!("{:?} {trailing:?}", initial.get(INITIAL))
}

pub(super) async fn long_metadata(mut rig: Rig) -> String {
    let mut request = Request::new(Nothing {});
    request.metadata_mut().insert("long", "x".repeat(9_000).parse().expect("ASCII"));
    code(rig.client.empty(request).await)
}

/// Before any reply, and after one.
pub(super) async fn special_status_message(mut rig: Rig) -> String {
    let message = "\t\n blanks\r\n100 %25, ☺ and 🦀 \t\n";
    let failing = |replies| Order { message: message.to_owned(), ..order(0, replies, Then::Fail) };
    let at_once = rig.client.unary(failing(&[])).await.expect_err("as it was told");
    let mut heard = rig.client.converse(stream::iter([failing(&[1])])).await.expect("it begins").into_inner();
    heard.message().await.expect("a reply");
    let later = heard.message().await.expect_err("as it was told");
    format!("{:?}", [at_once, later].map(|status| (status.code(), status.message() == message)))
}

pub(super) async fn unimplemented_method_and_service(rig: Rig) -> String {
    let (mut client, mut codes) = (Grpc::new(rig.channel.clone()), Vec::new());
    for path in ["/interop.Interop/Missing", "/interop.Missing/Empty"] {
        client.ready().await.expect("ready");
        let (path, codec) = (PathAndQuery::from_static(path), ProstCodec::<Nothing, Nothing>::default());
        codes.push(code(client.unary(Request::new(Nothing {}), path, codec).await));
    }
    codes.join(", ")
}

pub(super) async fn http_status_of_a_layer(mut rig: Rig) -> String {
    let mut codes = Vec::new();
    for http in [400, 401, 403, 404, 418, 429, 502, 503, 504] {
        let mut request = Request::new(Nothing {});
        request.metadata_mut().insert("answer-with", http.into());
        let status = rig.client.empty(request).await.expect_err("turned away");
        assert_eq!(status.metadata().get("retry-after").expect("the layer's header"), "7");
        codes.push(format!("{http} {:?}", status.code()));
    }
    codes.join(", ")
}

pub(super) async fn cancel_before_begin(mut rig: Rig) -> String {
    let mut request = Request::new(stream::pending());
    request.cancellation_handle().cancel();
    code(rig.client.upload(request).await)
}

/// The service is busy, and does not read its requests.
pub(super) async fn cancel_after_begin(mut rig: Rig) -> String {
    let mut request = Request::new(stream::iter([order(1, &[], Then::Hang)]).chain(stream::pending()));
    let (handle, mut client) = (request.cancellation_handle(), rig.client.clone());
    let cancel = async {
        rig.seen("read 1").await;
        handle.cancel();
    };
    let (ended, ()) = tokio::join!(client.upload(request), cancel);
    rig.seen("over").await;
    code(ended)
}

pub(super) async fn cancel_after_first_response(mut rig: Rig) -> String {
    let mut request = Request::new(stream::iter([order(27_182, &[31_415], Then::Hang)]).chain(stream::pending()));
    let handle = request.cancellation_handle();
    let mut heard = rig.client.converse(request).await.expect("it begins").into_inner();
    heard.message().await.expect("a reply");
    handle.cancel();
    rig.seen("over").await;
    code(heard.message().await)
}

pub(super) async fn drop_before_the_response(mut rig: Rig) -> String {
    let (mut client, (say, said)) = (rig.client.clone(), orders());
    tokio::select! {
        ended = client.upload(said) => return code(ended),
        () = rig.seen("began") => {}
    }
    say.closed().await;
    rig.next_seen().await
}

pub(super) async fn drop_of_a_download(mut rig: Rig) -> String {
    let mut heard = rig.client.download(order(0, &[1], Then::Hang)).await.expect("it begins").into_inner();
    heard.message().await.expect("a reply");
    rig.seen("began").await;
    drop(heard);
    rig.next_seen().await
}

pub(super) async fn drop_of_the_replies_to_an_upload(rig: Rig) -> String {
    upload_without_reading(rig, 10).await
}

/// The call ends with its requests.
pub(super) async fn upload_without_reading(mut rig: Rig, reply_len: u32) -> String {
    let (say, said) = orders();
    drop(rig.client.converse(said).await.expect("it begins"));
    for len in 1..=10 {
        let then = if len == 10 { Then::Hang } else { Then::GoOn };
        if say.send(order(len, &[reply_len], then)).await.is_err() {
            return format!("request {len} is not taken");
        }
        rig.seen(&format!("read {len}")).await;
    }
    drop(say);
    rig.next_seen().await
}

pub(super) async fn upload_after_the_response(mut rig: Rig) -> String {
    let (say, said) = orders();
    rig.client.report(said).await.expect("a reply");
    let _taken = say.send(order(7, &[], Then::GoOn)).await;
    drop(say);
    let first = rig.next_seen().await;
    if first == "read 7" { rig.next_seen().await } else { first }
}

pub(super) async fn reading_a_cancelled_upload(mut rig: Rig) -> String {
    let mut request = Request::new(stream::pending());
    let handle = request.cancellation_handle();
    rig.client.report(request).await.expect("a reply");
    handle.cancel();
    rig.next_seen().await
}

pub(super) async fn deadline_before_the_response(mut rig: Rig) -> String {
    let mut request = Request::new(order(0, &[], Then::Hang));
    request.set_timeout(DEADLINE);
    let ended = code(rig.client.unary(request).await);
    rig.seen("over").await;
    ended
}

pub(super) async fn deadline_in_a_stream(mut rig: Rig) -> String {
    let mut request = Request::new(order(0, &[1], Then::Hang));
    request.set_timeout(DEADLINE);
    let heard = replies(rig.client.download(request).await);
    tokio::time::timeout(2 * DEADLINE, heard).await.unwrap_or_else(|_| "still open".to_owned())
}

pub(super) async fn malformed_deadline(mut rig: Rig) -> String {
    let mut request = Request::new(Nothing {});
    request.metadata_mut().insert("grpc-timeout", MetadataValue::from_static("soon"));
    code(rig.client.empty(request).await)
}

/// In the method, and in the stream that it has returned.
pub(super) async fn panic_of_the_service(mut rig: Rig) -> String {
    let in_method = code(rig.client.unary(order(0, &[], Then::Panic)).await);
    let (say, said) = orders();
    let mut heard = rig.client.converse(said).await.expect("it begins").into_inner();
    say.send(order(0, &[], Then::Panic)).await.expect("it is read");
    format!("{in_method}, {}", code(heard.message().await))
}

pub(super) async fn health(rig: Rig) -> String {
    let mut client = HealthClient::new(rig.channel.clone());
    let of = |service: &str| HealthCheckRequest { service: service.to_owned() };
    rig.health.set_service_status("store", ServingStatus::Serving).await;
    let checked = client.check(of("store")).await.expect("known").into_inner().status();
    let mut watch = client.watch(of("store")).await.expect("known").into_inner();
    let first = watch.message().await.expect("no error").expect("a status").status();
    rig.health.set_service_status("store", ServingStatus::NotServing).await;
    let second = watch.message().await.expect("no error").expect("a status").status();
    format!("{checked:?}, {first:?} then {second:?}, {}", code(client.check(of("other")).await))
}

pub(super) async fn reflection(rig: Rig) -> String {
    let questions =
        [MessageRequest::ListServices(String::new()), MessageRequest::FileContainingSymbol("interop.Order".into())];
    let questions =
        questions.map(|asked| ServerReflectionRequest { host: String::new(), message_request: Some(asked) });
    let answers =
        ServerReflectionClient::new(rig.channel.clone()).server_reflection_info(stream::iter(questions)).await;
    let words =
        answers.expect("it begins").into_inner().map(|answer| match answer.expect("no error").message_response {
            Some(MessageResponse::ListServicesResponse(list)) => {
                format!("listed: {}", list.service.iter().any(|service| service.name == "interop.Interop"))
            }
            Some(MessageResponse::FileDescriptorResponse(files)) => {
                format!("files: {}", files.file_descriptor_proto.len())
            }
            other => format!("{other:?}"),
        });
    words.collect::<Vec<_>>().await.join(", ")
}
