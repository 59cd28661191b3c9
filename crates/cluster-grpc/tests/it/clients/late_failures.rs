//! Calls that fail after their response has begun, or after a long upload.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_grpc::{ClientChannel, Services, serve};
use cluster_manager::pool::client::AvoidReason;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use services::proto::interop::interop_client::InteropClient;
use services::proto::interop::interop_server::{Interop, InteropServer, SERVICE_NAME};
use services::proto::interop::{Nothing, Order, Payload, Then, Total};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::{Code, Request, Response, Status, Streaming};

use super::{Rig, S, in_turns};

const MS: Duration = Duration::from_millis(1);

type Replies = BoxStream<'static, Result<Payload, Status>>;

/// Sends some rows, and ends with its status 2 ms later. `Cancelled` stands for a stream that panics.
#[derive(Clone)]
struct Scans {
    rows: usize,
    code: Code,
    /// The calls that it has got.
    calls: Arc<AtomicUsize>,
}

impl Scans {
    fn replies(&self) -> Response<Replies> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let code = self.code;
        let end = stream::once(sleep(2 * MS)).map(move |()| {
            assert_ne!(code, Code::Cancelled, "as it was told");
            Err(Status::new(code, "as it was told"))
        });
        Response::new(stream::repeat(Ok(Payload::default())).take(self.rows).chain(end).boxed())
    }
}

#[tonic::async_trait]
impl Interop for Scans {
    type DownloadStream = Replies;
    type ConverseStream = Replies;

    async fn empty(&self, _request: Request<Nothing>) -> Result<Response<Nothing>, Status> {
        Err(Status::unimplemented("it only streams"))
    }

    async fn unary(&self, _request: Request<Order>) -> Result<Response<Payload>, Status> {
        Err(Status::unimplemented("it only streams"))
    }

    async fn report(&self, _request: Request<Streaming<Order>>) -> Result<Response<Nothing>, Status> {
        Err(Status::unimplemented("it only streams"))
    }

    async fn upload(&self, request: Request<Streaming<Order>>) -> Result<Response<Total>, Status> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        request.into_inner().try_for_each(async |_| Ok(())).await?;
        Err(Status::new(self.code, "as it was told"))
    }

    async fn download(&self, _request: Request<Order>) -> Result<Response<Replies>, Status> {
        Ok(self.replies())
    }

    async fn converse(&self, _request: Request<Streaming<Order>>) -> Result<Response<Replies>, Status> {
        Ok(self.replies())
    }
}

/// Three servers, of which the first ends its streams with this status. Also returns the count of its calls.
async fn with_one_that_ends(rows: usize, code: Code) -> (Rig, Arc<AtomicUsize>) {
    let (rig, calls) = (Rig::new(in_turns).await, Arc::default());
    let service = InteropServer::new(Scans { rows, code, calls: Arc::clone(&calls) });
    serve(&rig.nodes[0], Services::new().with(service).open_to_clients(SERVICE_NAME)).unwrap();
    (1..3).for_each(|index| rig.serve(index, Code::Ok));
    (rig, calls)
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Download,
    Conversation,
    LongUpload,
}

impl Kind {
    /// Makes a call, and reads its response to the end.
    async fn call(self, mut client: InteropClient<ClientChannel>) -> Result<(), Status> {
        let order = Order { replies: vec![1], ..Order::default() };
        let replies = match self {
            Self::Download => client.download(order).await?,
            Self::Conversation => client.converse(stream::iter([order.clone(), order])).await?,
            Self::LongUpload => {
                return client.upload(stream::once(sleep(300 * MS)).map(|()| Order::default())).await.map(drop);
            }
        };
        replies.into_inner().try_for_each(async |_| Ok(())).await
    }

    /// Makes 150 calls in three seconds, and returns how many have failed.
    async fn failures(self, rig: &Rig) -> usize {
        let mut calls = JoinSet::new();
        for _ in 0..150 {
            calls.spawn(self.call(rig.client.clone()));
            sleep(20 * MS).await;
        }
        calls.join_all().await.iter().filter(|result| result.is_err()).count()
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_streams_fail_after_their_headers_is_avoided() {
    // Five errors, and a trial after one second. Five more uploads begin before the fifth has failed.
    for (kind, code, failed_max) in [
        (Kind::Download, Code::DataLoss, 6),
        (Kind::Download, Code::Cancelled, 6),
        (Kind::Conversation, Code::Unavailable, 6),
        (Kind::LongUpload, Code::Internal, 11),
    ] {
        let (rig, _) = with_one_that_ends(0, code).await;
        let failed = kind.failures(&rig).await;
        assert!((5..=failed_max).contains(&failed), "{kind:?}, {code:?}: {failed}");
        assert_eq!(rig.avoided(), [AvoidReason::Errors], "{kind:?}, {code:?}");
        let metrics = rig.manager.metrics();
        assert_eq!((metrics.calls, metrics.failed), (150, failed as u64), "{kind:?}, {code:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_fails_after_some_rows_counts_as_a_failed_call() {
    let (rig, calls) = with_one_that_ends(3, Code::DataLoss).await;
    let failed = Kind::Download.failures(&rig).await;
    assert!(failed >= 5);
    assert_eq!((calls.load(Ordering::Relaxed), rig.manager.metrics().failed), (failed, failed as u64));
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_streams_fail_after_some_rows_is_avoided() {
    let (rig, _) = with_one_that_ends(3, Code::DataLoss).await;
    // Each stream counts as a success and as an error. The other hosts need 32 calls to show that sixteen errors in as
    // many outcomes are too many, and a trial follows after a second.
    let failed = Kind::Download.failures(&rig).await;
    assert!(failed <= 32 + 2, "{failed}");
    assert_eq!(rig.avoided(), [AvoidReason::Errors]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_ends_with_an_applications_answer_keeps_its_server_in_use() {
    for kind in [Kind::Download, Kind::LongUpload] {
        let (rig, _) = with_one_that_ends(0, Code::NotFound).await;
        assert_eq!((kind.failures(&rig).await, rig.avoided(), rig.manager.metrics().failed), (50, vec![], 0));
    }
}

fn watch(rows: usize) -> Request<Order> {
    Request::new(Order { replies: vec![1; rows], then: Then::Hang.into(), ..Order::default() })
}

#[tokio::test(start_paused = true)]
async fn quiet_streams_that_their_caller_ends_count_against_no_server() {
    let mut rig = Rig::serving(in_turns).await;
    for _ in 0..18 {
        let mut timed = watch(0);
        timed.set_timeout(S);
        let mut timed = rig.client.download(timed).await.unwrap().into_inner();
        let dropped = rig.client.download(watch(0)).await.unwrap();
        assert_eq!(timed.message().await.unwrap_err().code(), Code::DeadlineExceeded);
        drop(dropped);
    }
    assert_eq!(rig.avoided(), []);
}

#[tokio::test(start_paused = true)]
async fn the_first_message_of_an_endless_stream_restores_its_host() {
    let mut rig = Rig::serving(in_turns).await;
    assert_eq!(rig.send(Then::Hang, false, S).await, Code::DeadlineExceeded);
    sleep(2 * S).await;
    assert_eq!(rig.avoided(), [AvoidReason::NoAnswer]);
    let mut open = Vec::new();
    for _ in 0..3 {
        let late = stream::once(sleep(10 * MS)).map(|()| watch(1).into_inner());
        let mut replies = rig.client.converse(late).await.unwrap().into_inner();
        replies.message().await.unwrap();
        open.push(replies);
    }
    assert_eq!(rig.avoided(), []);
}

#[tokio::test(start_paused = true)]
async fn a_lost_link_avoids_the_host_unless_another_process_has_answered_since() {
    let mut rig = Rig::new(|config| config.hosts.truncate(1)).await;
    rig.serve(0, Code::Ok);
    let mut read_at_once = rig.client.download(watch(0)).await.unwrap().into_inner();
    let mut read_late = rig.client.download(watch(0)).await.unwrap().into_inner();
    rig.net.kill("a");
    assert_eq!(read_at_once.message().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(rig.avoided(), [AvoidReason::LinkLost]);
    rig.nodes[0] = rig.net.start("a", |node| node).unwrap();
    rig.serve(0, Code::Ok);
    rig.client.empty(Nothing {}).await.unwrap();
    assert_eq!(read_late.message().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!((rig.avoided(), rig.manager.metrics().failed), (vec![], 2));
}
