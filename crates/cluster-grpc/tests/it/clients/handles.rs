//! Channels that prefer a node, have their own deadline, or choose what is retried.

use std::time::Duration;

use cluster_grpc::{ClientChannel, client_channel};
use cluster_manager::{ConnectionManager, Retry};
use futures_util::{StreamExt, stream};
use services::proto::interop::interop_client::InteropClient;
use services::proto::interop::{Nothing, Order, Then};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::{NAMES, Rig, S, in_turns};

type Client = InteropClient<ClientChannel>;

fn retrying(client: &ConnectionManager, retry: Retry) -> Client {
    InteropClient::new(client_channel(client).with_retry(retry))
}

/// Three nodes that the client knows by name, and that do not serve gRPC yet.
async fn connected() -> Rig {
    let rig = Rig::new(in_turns).await;
    for _ in NAMES {
        drop(rig.manager.get_connection().await.unwrap());
    }
    rig
}

fn preferring(rig: &Rig, index: usize) -> ConnectionManager {
    rig.manager.preferring(rig.nodes[index].node())
}

/// Uploads messages of `len` bytes, each after a pause. Returns how many bytes the service has read.
async fn upload(mut client: Client, messages: usize, len: usize, pause: Duration) -> Result<usize, Status> {
    let orders = stream::iter(0..messages).then(move |_| async move {
        sleep(pause).await;
        Order { payload: vec![0; len], ..Order::default() }
    });
    Ok(client.upload(orders).await?.into_inner().len as usize)
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_call_goes_to_the_preferred_node() {
    let rig = connected().await;
    (0..3).for_each(|index| rig.serve(index, Code::Ok));
    let mut client = InteropClient::new(client_channel(&preferring(&rig, 1)));
    for _ in 0..3 {
        client.empty(Nothing {}).await.unwrap();
        client.download(Order::default()).await.unwrap();
        upload(client.clone(), 2, 1, S / 100).await.unwrap();
    }
    assert_eq!(rig.take_calls(), [0, 9, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_handles_deadline_ends_a_wait_for_the_response_but_no_upload() {
    let rig = Rig::serving(|config| config.deadline = Some(60 * S)).await;
    let mut client = retrying(&rig.manager.with_deadline(S), Retry::Always);
    let began = Instant::now();
    let hung = client.unary(Order { then: Then::Hang.into(), ..Order::default() }).await;
    assert_eq!((hung.unwrap_err().code(), began.elapsed()), (Code::DeadlineExceeded, S));
    assert_eq!(upload(client, 5, 1, S).await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn always_repeats_a_message_after_a_servers_error_but_no_answer_and_no_stream() {
    for (code, retry, is_stream, calls) in [
        (Code::Internal, Retry::Always, false, 2),
        (Code::Unavailable, Retry::Always, false, 2),
        (Code::NotFound, Retry::Always, false, 1),
        (Code::Unavailable, Retry::WhenUnsent, false, 1),
        (Code::Unavailable, Retry::Always, true, 1),
    ] {
        let mut rig = connected().await;
        [code, Code::Ok, Code::Ok].into_iter().enumerate().for_each(|(index, code)| rig.serve(index, code));
        rig.client = retrying(&preferring(&rig, 0), retry);
        let ended = rig.send(Then::GoOn, is_stream, 5 * S).await;
        let expected = (if calls == 2 { Code::Ok } else { code }, calls);
        assert_eq!((ended, rig.take_calls().iter().sum::<usize>()), expected, "{code:?}, {retry:?}, {is_stream}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_is_not_retried() {
    let mut rig = Rig::serving(in_turns).await;
    rig.client = retrying(&rig.manager, Retry::Always);
    assert_eq!(rig.send(Then::Hang, false, S).await, Code::DeadlineExceeded);
    let metrics = rig.manager.metrics();
    assert_eq!((rig.take_calls().iter().sum::<usize>(), metrics.retries, metrics.failed), (1, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_refused_stream_reaches_another_server_whole_if_the_caller_has_chosen_that() {
    // Sent at once, still streaming, silent until after the refusal, and longer than what is kept.
    for (messages, len, pause) in
        [(2, 10, Duration::ZERO), (400, 10, S / 1_000), (2, 10, S), (5, 1 << 20, Duration::ZERO)]
    {
        let rig = connected().await;
        rig.serve(2, Code::Ok);
        let client = retrying(&preferring(&rig, 0), Retry::WhenUnsent);
        assert_eq!(upload(client, messages, len, pause).await.unwrap(), messages * len);
        let metrics = rig.manager.metrics();
        assert_eq!((rig.take_calls(), metrics.calls, metrics.failed), ([0, 0, 1], 1, 0), "{messages} of {len}");
        assert!(metrics.retries > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_all_servers_refuse_fails_after_its_retries() {
    let rig = connected().await;
    let refused = upload(retrying(&rig.manager, Retry::WhenUnsent), 2, 10, S / 100).await.unwrap_err();
    let metrics = rig.manager.metrics();
    assert_eq!((refused.code(), metrics.retries, metrics.failed), (Code::Unavailable, 3, 1));
}

#[tokio::test(start_paused = true)]
async fn a_stream_whose_server_is_killed_is_not_sent_again() {
    let rig = connected().await;
    (0..3).for_each(|index| rig.serve(index, Code::Ok));
    let (uploaded, ()) = tokio::join!(upload(retrying(&preferring(&rig, 0), Retry::Always), 60, 10, S), async {
        sleep(2 * S).await;
        rig.net.kill("a");
    });
    assert_eq!((uploaded.unwrap_err().code(), rig.take_calls()), (Code::Unavailable, [1, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_fails_no_upload_that_may_be_retried_and_repeats_none() {
    for has_chosen in [false, true] {
        let mut rig = Rig::serving(in_turns).await;
        if has_chosen {
            rig.client = retrying(&rig.manager, Retry::WhenUnsent);
        }
        let mut uploads = JoinSet::new();
        for (index, name) in NAMES.into_iter().enumerate() {
            // A burst crosses the news of the shutdown, and slower calls span the restart.
            let burst = (0..20).map(|n| S + S / 5_000 * n - S / 500);
            for delay in burst.chain((0..40).map(|n| S / 10 * n)) {
                let client = rig.client.clone();
                uploads.spawn(async move {
                    sleep(delay).await;
                    upload(client, 3, 10, S / 100).await
                });
            }
            sleep(S).await;
            rig.nodes[index].shutdown(5 * S).await;
            rig.nodes[index] = rig.net.start(name, |node| node).unwrap();
            sleep(S).await;
            rig.serve(index, Code::Ok);
            sleep(6 * S).await;
        }
        let uploads = uploads.join_all().await;
        let whole = uploads.iter().filter(|len| matches!(len, Ok(30))).count();
        assert_eq!(whole, rig.take_calls().iter().sum::<usize>(), "{has_chosen}");
        assert_eq!(whole == uploads.len(), has_chosen, "{whole} of {}", uploads.len());
    }
}
