//! gRPC as tonic's users know it: the same client code runs over tonic's own transport and over links. The cases are
//! those that gRPC describes for its interoperability tests, and what else a program can observe of a transport.

mod cases;
mod rig;
pub(crate) mod service;

use crate::waits::in_time;
use rig::{Rig, Transport};

const GUIDE: &str = include_str!("../../../../docs/guide/grpc.md");

/// What a case observes over tonic's transport, and over links, where members and clients must see the same.
async fn observe(case: impl AsyncFn(Rig) -> String) -> (String, String) {
    let over = async |transport| in_time(&format!("an end over {transport:?}"), case(Rig::over(transport).await)).await;
    let [tonic, member, lane, client] =
        [Transport::Tonic, Transport::Links, Transport::Lane, Transport::Client].map(|it| Box::pin(over(it)));
    let (tonic, member, lane, client) = tokio::join!(tonic, member, lane, client);
    assert_eq!(lane, member, "a call on the request lane differs from one on a stream");
    assert_eq!(client, member, "a client differs from a member");
    (tonic, member)
}

macro_rules! same {
    ($($case:ident: $both:expr;)*) => {$(
        #[tokio::test]
        async fn $case() {
            assert_eq!(observe(cases::$case).await, ($both.to_owned(), $both.to_owned()));
        }
    )*};
}

/// Each difference has a row in the guide, which begins with these words.
macro_rules! different {
    ($($case:ident: $tonic:expr, $links:expr, $row:expr;)*) => {$(
        #[tokio::test]
        async fn $case() {
            assert_eq!(observe(cases::$case).await, ($tonic.to_owned(), $links.to_owned()));
            assert!(GUIDE.contains(concat!("\n| ", $row)), "the guide does not list it");
        }
    )*};
}

same! {
    empty_unary: "Ok";
    large_unary: "314159";
    messages_over_the_limit: "OutOfRange, OutOfRange";
    client_streaming: "74922";
    server_streaming: "[31415, 9, 2653, 58979] Ok";
    ping_pong: "[31415, 9, 2653, 58979] None";
    empty_stream: "[] Ok";
    custom_metadata: r#"Some("first") Some([171, 0, 255])"#;
    special_status_message: "[(Unknown, true), (Unknown, true)]";
    unimplemented_method_and_service: "Unimplemented, Unimplemented";
    http_status_of_a_layer: "400 Internal, 401 Unauthenticated, 403 PermissionDenied, 404 Unimplemented, 418 Unknown, \
        429 Unavailable, 502 Unavailable, 503 Unavailable, 504 Unavailable";
    cancel_before_begin: "Cancelled";
    cancel_after_begin: "Cancelled";
    cancel_after_first_response: "Cancelled";
    drop_before_the_response: "over";
    drop_of_a_download: "over";
    drop_of_the_replies_to_an_upload: "over";
    upload_after_the_response: "the requests are complete";
    health: "Serving, Serving then NotServing, NotFound";
    reflection: "listed: true, files: 1";
}

different! {
    deadline_before_the_response: "Cancelled", "DeadlineExceeded", "the timeout expires before the response";
    deadline_in_a_stream: "still open", "[1] DeadlineExceeded", "the timeout expires while replies stream";
    malformed_deadline: "Ok", "Internal", "a malformed `grpc-timeout`";
    long_metadata: "Ok", "ResourceExhausted", "metadata of more than 8 KiB";
    panic_of_the_service: "Cancelled, Cancelled", "Internal, Internal", "the service panics";
    reading_a_cancelled_upload: "the requests are complete", "Unavailable: the caller has given up the call",
        "the service reads requests that the client has cancelled";
}

/// Over tonic's transport, the service stops once they fill the window.
#[tokio::test]
async fn dropped_replies_do_not_hold_up_the_service() {
    let upload = cases::upload_without_reading(Rig::over(Transport::Links).await, 1_000_000);
    assert_eq!(in_time("its end", upload).await, "over");
}
