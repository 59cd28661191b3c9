//! What a streaming call shares with a request: options, limits, a client's balancing and retries, and the traits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::calls::{CallHalves, RETRY_BUFFER_LEN, UntypedCall};
use cluster_pool::client::{ClientHost, MemberHost, Retry};
use cluster_pool::peer::StreamOptions;
use cluster_pool::resolver::SystemResolver;
use cluster_pool::traits::{Requester, RequesterExt};
use cluster_pool::types::Life;
use cluster_pool::{
    CallError, Channel, ConnectionConfig, ConnectionManager, Context, Fate, HandlerError, Headers, ItemReceiver,
    ItemSender, Own, PeerConfig, PoolConfig, Router, StreamingCall, stream_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::mocks::MockRequester;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::LinkClass;
use futures_util::{StreamExt, TryStreamExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const S: Duration = Duration::from_secs(1);

struct Upload;

impl StreamingCall for Upload {
    const CHANNEL: Channel = Channel(1);
    type Request = Bytes;
    type Reply = String;
}

fn lan() -> TestCluster {
    TestCluster::new(Wire::simulated(1, LinkModel::lan()))
}

async fn client_of(cluster: &mut TestCluster, servers: &[TestNode]) -> ConnectionManager {
    servers.iter().for_each(|server| server.router.open_to_clients(Upload::CHANNEL));
    let credentials = cluster.client_credentials("app");
    let (transport, spawner) = cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
    let config = ConnectionConfig::new(servers.iter().map(|server| server.addr.to_string()));
    ConnectionManager::start_on(host, &credentials, config).await.unwrap()
}

/// Sends the items, and collects the replies.
async fn upload((mut items, replies): CallHalves<Upload>, lens: &[usize]) -> Result<Vec<String>, CallError> {
    for &len in lens {
        items.send(&Bytes::from(vec![0; len])).await?;
    }
    items.finish();
    timeout(60 * S, replies.try_collect()).await.expect("the call ends")
}

/// The lengths of all items.
async fn lengths(items: ItemReceiver<Bytes>) -> Result<String, HandlerError> {
    let lens: Vec<usize> = items.map_ok(|item| item.len()).try_collect().await?;
    Ok(format!("{lens:?}"))
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_caller_sends_headers_and_a_deadline() {
    let router = Router::builder().on_call::<Upload>(|from, _, mut replies| async move {
        let is_bulk = from.link().is_some_and(|link| link.class() == LinkClass::Bulk);
        let left = from.time_left().map(|left| left.as_secs_f64().round());
        replies.send(&format!("{:?} {left:?} {is_bulk}", from.headers().text("tenant"))).await?;
        std::future::pending().await
    });
    let (mut cluster, router) = (lan(), router.build().unwrap());
    let servers = [cluster.node("b", router.clone(), PoolConfig::new())];
    let caller = cluster.node("a", Router::new(), PoolConfig::new());
    let (peer, client) = (caller.peer(&servers[0], PeerConfig::default()), client_of(&mut cluster, &servers).await);
    let (own, handling) = Own::new(&router, "b".parse().unwrap(), Life::new(0, 1));
    let mut tasks = JoinSet::new();
    tasks.spawn(handling);
    let mut headers = Headers::new();
    headers.insert("tenant", "acme").unwrap();
    let (lasts, options) = (Some(5 * S), || StreamOptions::new(S).with_headers(headers.clone()));
    let check = async |(_items, mut replies): CallHalves<Upload>, is_bulk: bool| {
        assert_eq!(replies.next().await.unwrap().unwrap(), format!("Some(\"acme\") Some(5.0) {is_bulk}"));
        assert!(matches!(replies.next().await, Err(CallError::Late)));
    };
    check(peer.open_call::<Upload>(lasts, options()).await.unwrap(), false).await;
    check(peer.open_call::<Upload>(lasts, options().bulk()).await.unwrap(), true).await;
    check(own.open_call::<Upload>(lasts, options()).await.unwrap(), false).await;
    check(client.open_call::<Upload>(lasts, Retry::Always, options()).await.unwrap(), false).await;
    let requesters: [&dyn Requester; 3] = [&*peer, &own, &client];
    for requester in requesters {
        check(requester.open_call::<Upload>(lasts, options()).await.unwrap(), false).await;
    }
    assert_eq!(router.stats().calls, 7);
}

#[tokio::test(start_paused = true)]
async fn calls_beyond_a_limit_wait_and_are_shed_once_one_is_late() {
    let router = Router::builder().on_call_limited::<Upload>(2, async |_, _, _| {
        sleep(10 * S).await;
        Ok(())
    });
    let (own, handling) = Own::new(&router.build().unwrap(), "a".parse().unwrap(), Life::new(0, 1));
    let mut tasks = JoinSet::new();
    tasks.spawn(handling);
    let call = async |lasts: Option<u32>| {
        let began = Instant::now();
        let end = upload(own.open_call::<Upload>(lasts.map(|lasts| lasts * S), S).await.unwrap(), &[]).await;
        (began.elapsed().as_secs(), end.err().map(|error| (error.is_overloaded(), error.fate())))
    };
    let ends = futures_util::future::join_all([None, None, None, Some(2), Some(3)].map(&call)).await;
    let (late, shed) = (Some((false, Fate::MaybeDelivered)), Some((true, Fate::NotSent)));
    assert_eq!(ends, [(10, None), (10, None), (20, None), (2, late), (2, shed)]);
}

#[tokio::test(start_paused = true)]
async fn as_a_stream_the_receiver_ends_after_its_error() {
    let call = UntypedCall::served_by::<Upload>(async |_, _, mut replies| {
        replies.send(&"one".to_owned()).await?;
        Err(HandlerError::failed("no more"))
    });
    let (_items, mut replies) = call.typed::<Upload>();
    let all: Vec<_> = replies.by_ref().collect().await;
    assert!(matches!(&all[..], [Ok(one), Err(CallError::Failed(_))] if one == "one"), "{all:?}");
    assert!(matches!(replies.next().await, Err(CallError::Failed(_))));
}

#[tokio::test]
async fn a_mock_serves_a_call_without_a_node() {
    let mut mock = MockRequester::new();
    mock.expect_open_untyped().withf(|channel, _| *channel == Upload::CHANNEL).once().returning(|_, _| {
        Ok(UntypedCall::served_by::<Upload>(async |_, items, mut replies| {
            Ok(replies.send(&lengths(items).await?).await?)
        }))
    });
    assert_eq!(upload(mock.open_call::<Upload>(None, S).await.unwrap(), &[1, 2]).await.unwrap(), ["[1, 2]"]);
}

/// Two servers. The first attempts end with these errors, after all items have been read and perhaps one reply is sent.
/// Returns the result, and the number of attempts.
async fn after_errors(
    errors: &[HandlerError],
    replies_first: bool,
    retry: Retry,
    lens: &[usize],
) -> (Result<Vec<String>, CallError>, usize) {
    let (mut cluster, attempts) = (lan(), Arc::new(Mutex::new(Vec::new())));
    let servers = ["a", "b"].map(|name| {
        let (attempts, errors) = (Arc::clone(&attempts), errors.to_vec());
        let router = Router::builder().on_call::<Upload>(move |_, items, mut replies| {
            let error = errors.get(attempts.lock().unwrap().len()).cloned();
            attempts.lock().unwrap().push(name);
            async move {
                let lens = lengths(items).await?;
                if error.is_none() || replies_first {
                    replies.send(&lens).await?;
                }
                error.map_or(Ok(()), Err)
            }
        });
        cluster.node(name, router.build().unwrap(), PoolConfig::new())
    });
    let client = client_of(&mut cluster, &servers).await;
    let result = upload(client.open_call::<Upload>(None, retry, S).await.unwrap(), lens).await;
    let (attempts, metrics) = (attempts.lock().unwrap(), client.metrics());
    assert!(attempts.len() < 2 || attempts[0] != attempts[1], "{attempts:?}");
    assert_eq!((metrics.retries + 1, metrics.failed), (attempts.len() as u64, u64::from(result.is_err())));
    (result, attempts.len())
}

#[tokio::test(start_paused = true)]
async fn a_client_retries_until_the_first_reply_and_while_its_items_fit() {
    let (rejected, failed) = (&[HandlerError::rejected("no")], &[HandlerError::failed("no")]);
    let (fits, too_long) = (&[1, RETRY_BUFFER_LEN - 100, 2], &[1, RETRY_BUFFER_LEN, 2]);
    for (errors, retry) in [(rejected, Retry::WhenUnsent), (failed, Retry::Always)] {
        let (result, attempts) = after_errors(errors, false, retry, fits).await;
        assert_eq!((result.unwrap(), attempts), (vec![format!("{fits:?}")], 2));
        for (replies_first, lens) in [(true, fits), (false, too_long)] {
            let (result, attempts) = after_errors(errors, replies_first, retry, lens).await;
            assert!(result.is_err_and(|error| error.to_string().ends_with(": no")) && attempts == 1);
        }
    }
    let (result, attempts) = after_errors(failed, false, Retry::WhenUnsent, &[1]).await;
    assert!(matches!((&result, attempts), (Err(CallError::Failed(_)), 1)), "{result:?}");
    assert_eq!(after_errors(&[], false, Retry::Always, too_long).await.0.unwrap(), [format!("{too_long:?}")]);
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_retried_call_has_the_fate_of_all_its_attempts() {
    let mut errors = vec![HandlerError::overloaded("no room"); 4];
    let error = after_errors(&errors, false, Retry::Always, &[1]).await.0.unwrap_err();
    assert!(error.is_overloaded() && error.fate() == Fate::NotSent, "{error}");
    errors[0] = HandlerError::failed("half way");
    let (result, attempts) = after_errors(&errors, false, Retry::Always, &[1]).await;
    assert_eq!((result.unwrap_err().fate(), attempts), (Fate::MaybeDelivered, 4));
}

/// A reply, a long item and a dropped sender each end the retries.
#[tokio::test(start_paused = true)]
async fn the_fate_covers_an_earlier_attempt_although_the_last_could_not_be_retried() {
    for second_len in [Some(0), Some(RETRY_BUFFER_LEN), None] {
        let attempts = Arc::new(AtomicUsize::new(0));
        let router = Router::builder().on_call::<Upload>(move |_, mut items, mut replies| {
            let is_first = attempts.fetch_add(1, Ordering::Relaxed) == 0;
            async move {
                items.next().await?;
                if is_first {
                    return Err(HandlerError::failed("half way"));
                }
                if matches!(items.next().await, Ok(Some(item)) if item.is_empty()) {
                    replies.send(&String::new()).await?;
                }
                Err(HandlerError::rejected("not now"))
            }
        });
        let mut cluster = lan();
        let servers = [cluster.node("a", router.build().unwrap(), PoolConfig::new())];
        let client = client_of(&mut cluster, &servers).await;
        let (mut items, mut replies) = client.open_call::<Upload>(None, Retry::Always, S).await.unwrap();
        items.send(&Bytes::from("first")).await.unwrap();
        timeout(5 * S, replies.next()).await.expect_err("the second attempt waits for an item");
        let error = if let Some(len) = second_len {
            upload((items, replies), &[len]).await.unwrap_err()
        } else {
            drop(items);
            replies.next().await.unwrap_err()
        };
        assert!(error.to_string().contains("not now"), "{error}");
        assert_eq!((error.fate(), client.metrics().retries), (Fate::MaybeDelivered, 1), "{second_len:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_for_a_connection_no_longer_than_its_timeout() {
    let mut cluster = lan();
    let servers = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::new()));
    let client = client_of(&mut cluster, &servers).await;
    let _killed = servers.map(|server| server.kill(&cluster));
    for lasts in [None, Some(30 * S)] {
        let began = Instant::now();
        let error = client.open_call::<Upload>(lasts, Retry::Always, S).await.unwrap_err();
        assert!(began.elapsed() <= S, "{:?}", began.elapsed());
        assert!(error.is_unreachable() && error.fate() == Fate::NotSent, "{error}");
    }
}

/// The first server stays alive, and answers after ten seconds.
#[tokio::test(start_paused = true)]
async fn only_a_repeatable_call_without_a_reply_leaves_a_member_that_has_departed() {
    let cases = [(Retry::Always, false, "b"), (Retry::Always, true, "a"), (Retry::WhenUnsent, false, "a")];
    for (retry, replies_first, answered_by) in cases {
        let mut cluster = lan();
        let servers = [("a", 10 * S), ("b", Duration::ZERO)].map(|(name, delay)| {
            let router = Router::builder().on_call::<Upload>(move |_, items, mut replies| async move {
                let lens = lengths(items).await?;
                if replies_first {
                    replies.send(&lens).await?;
                }
                sleep(delay).await;
                Ok(replies.send(&format!("{name} {lens}")).await?)
            });
            cluster.node(name, router.build().unwrap(), PoolConfig::new())
        });
        let [a, b] = [(&servers[0], 1), (&servers[1], 2)]
            .map(|(server, host)| MemberHost::new(server.name().clone(), Life::new(1_000, host), server.addr));
        let (client, (lists, mut listed)) = (client_of(&mut cluster, &servers).await, tokio::sync::mpsc::channel(1));
        client.follow_hosts(|_| futures_util::stream::poll_fn(move |cx| listed.poll_recv(cx))).unwrap();
        lists.send(vec![a]).await.unwrap();
        sleep(S).await;
        let call = client.open_call::<Upload>(None, retry, S).await.unwrap();
        let depart = async {
            sleep(S).await;
            lists.send(vec![b]).await.unwrap();
        };
        let (replies, ()) = tokio::join!(upload(call, &[1, 2]), depart);
        assert_eq!(replies.unwrap().pop().unwrap(), format!("{answered_by} [1, 2]"));
        assert_eq!(client.metrics().retries, u64::from(answered_by == "b"));
    }
}

/// The first server reads nothing, and is lost or refuses. The receiver waits in another task all the while.
#[tokio::test(start_paused = true)]
async fn a_retry_serves_halves_in_different_tasks() {
    for is_killed in [false, true] {
        let mut cluster = lan();
        let first = Router::builder().on_call::<Upload>(async |_, _, _| {
            sleep(2 * S).await;
            Err(HandlerError::rejected("no"))
        });
        let second = Router::builder()
            .on_call::<Upload>(async |_, items, mut replies| Ok(replies.send(&lengths(items).await?).await?));
        let servers = [("a", first), ("b", second)]
            .map(|(name, router)| cluster.node(name, router.build().unwrap(), PoolConfig::new()));
        let client = client_of(&mut cluster, &servers).await;
        let to_a = client.preferring(servers[0].name());
        // The client learns a host's node only by dialling it, so the first choice may miss.
        drop(to_a.get_connection().await.unwrap());
        assert_eq!(to_a.get_connection().await.unwrap().node(), servers[0].name());
        let (mut items, replies) = to_a.open_call::<Upload>(None, Retry::Always, S).await.unwrap();
        let mut reading = JoinSet::new();
        reading.spawn(replies.try_collect::<Vec<_>>());
        sleep(S).await;
        let [a, _b] = servers;
        let _a = if is_killed { Ok(a.kill(&cluster)) } else { Err(a) };
        for len in 0..15 {
            items.send(&Bytes::from(vec![0; len])).await.unwrap();
            sleep(S).await;
        }
        items.finish();
        let replies = timeout(60 * S, reading.join_next()).await.unwrap().unwrap().unwrap().unwrap();
        assert_eq!((replies, client.metrics().retries), (vec![format!("{:?}", Vec::from_iter(0..15))], 1));
    }
}

/// The same call in an earlier version of a program.
mod older {
    pub(super) struct Upload;

    impl cluster_pool::StreamingCall for Upload {
        const CHANNEL: cluster_pool::Channel = cluster_pool::Channel(1);
        type Request = bool;
        type Reply = String;
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_cannot_read_the_first_item_is_passed_over_and_not_avoided() {
    let old = Router::builder().on_call::<older::Upload>(async |_, mut items, _| Ok(items.next().await.map(drop)?));
    let new = Router::builder()
        .on_call::<Upload>(async |_, items, mut replies| Ok(replies.send(&lengths(items).await?).await?));
    let mut cluster = lan();
    let servers = [("old", old), ("new", new)]
        .map(|(name, router)| cluster.node(name, router.build().unwrap(), PoolConfig::new()));
    let (both, only_old) = (client_of(&mut cluster, &servers).await, client_of(&mut cluster, &servers[..1]).await);
    for _ in 0..10 {
        let call = both.open_call::<Upload>(None, Retry::WhenUnsent, S).await.unwrap();
        assert_eq!(upload(call, &[5]).await.unwrap(), ["[5]"]);
        let call = only_old.open_call::<Upload>(None, Retry::WhenUnsent, S).await.unwrap();
        assert!(upload(call, &[5]).await.unwrap_err().is_mismatch());
        let operation = only_old.execute_with_retry(Retry::WhenUnsent, |connection| async move {
            upload(connection.open_call::<Upload>(None, S).await?, &[5]).await
        });
        assert!(operation.await.unwrap_err().is_mismatch());
        assert!(both.hosts().iter().chain(&only_old.hosts()).all(|host| host.avoided_because.is_none()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_clients_open_calls_are_spread_and_count_as_load_until_they_end() {
    async fn serve(_: Context, items: ItemReceiver<Bytes>, _: ItemSender<String>) -> Result<(), HandlerError> {
        lengths(items).await.map(drop)
    }
    let mut cluster = lan();
    let router = || Router::builder().on_call::<Upload>(serve).build().unwrap();
    let servers = ["a", "b", "c"].map(|name| cluster.node(name, router(), PoolConfig::new()));
    let (client, mut calls) = (client_of(&mut cluster, &servers).await, Vec::new());
    for _ in 0..30 {
        calls.push(client.open_call::<Upload>(None, Retry::WhenUnsent, S).await.unwrap());
        sleep(S).await;
    }
    let hosts = client.hosts();
    assert_eq!(hosts.iter().map(|host| host.in_use).sum::<usize>(), 30);
    assert!(hosts.iter().all(|host| host.in_use >= 5 && host.avoided_because.is_none()), "{hosts:?}");
    for call in calls {
        upload(call, &[]).await.unwrap();
    }
    assert!(client.hosts().iter().all(|host| host.in_use == 0));
}

/// Version 0.9.0 stops the caller's items as soon as the handler drops its receiver, and may then go on for ever.
#[tokio::test(start_paused = true)]
async fn a_send_ends_although_an_old_handler_that_reads_no_more_gives_no_outcome() {
    let begun = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&begun);
    let old = stream_fn(move |_, stream| {
        let (_recv, send) = stream.into_split();
        count.fetch_add(1, Ordering::Relaxed);
        async move {
            let _send = send;
            std::future::pending().await
        }
    });
    let (mut cluster, router) = (lan(), Router::builder().on_stream(Upload::CHANNEL, old).build().unwrap());
    let [a, b] = [("a", Router::new()), ("b", router)].map(|(name, it)| cluster.node(name, it, PoolConfig::new()));
    let peer = a.peer(&b, PeerConfig::default());
    let call = peer.open_call::<Upload>(None, S).await.unwrap();
    let error = timeout(5 * S, upload(call, &[2 << 20])).await.unwrap().unwrap_err();
    assert_eq!((error.to_string().as_str(), begun.load(Ordering::Relaxed)), ("the call was interrupted: cancelled", 1));
}
