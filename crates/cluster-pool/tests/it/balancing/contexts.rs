//! What a handler learns from a client's request: the trace, and how long its caller waits.

use std::time::Duration;

use cluster_pool::client::{Retry, RetryError};
use cluster_pool::{Channel, Context, HandlerError, Headers, Request, request_fn};
use tokio::time::{Instant, sleep};

use super::rig::{MS, Query, Rig, S, STUCK, Work};

const TIME_LEFT: Channel = Channel(2);
const TRACE_ID: Channel = Channel(3);
const RELAY: Channel = Channel(4);

const MINUTE: Duration = Duration::from_secs(60);

/// Servers that reply with the time that is left, rounded to seconds, or with the trace's id.
fn reporting(servers: usize) -> Rig {
    let rig = Rig::in_memory(servers);
    for server in 0..servers {
        let time_left =
            |from: Context, _| async move { Ok(format!("{:.0} s", from.time_left().unwrap().as_secs_f64()).into()) };
        let trace_id = |from: Context, _| async move {
            Ok(from.trace().map_or_else(String::new, |trace| trace.trace_id.to_string()).into())
        };
        rig.server(server).router.on_request(TIME_LEFT, request_fn(time_left)).unwrap();
        rig.server(server).router.on_request(TRACE_ID, request_fn(trace_id)).unwrap();
        for channel in [TIME_LEFT, TRACE_ID, RELAY] {
            rig.server(server).router.open_to_clients(channel);
        }
    }
    rig
}

fn in_trace(id: u128) -> Headers {
    let mut headers = Headers::new();
    headers.insert("traceparent", format!("00-{id:032x}-b7ad6b7169203331-01")).unwrap();
    headers
}

#[tokio::test(start_paused = true)]
async fn a_clients_request_continues_the_trace_of_the_handler_that_makes_it() {
    let mut rig = reporting(1);
    let client = rig.client(|_| {}).await;
    let relay = request_fn(move |_, _| {
        let client = client.clone();
        async move {
            let request = |len| Request::new(TRACE_ID, vec![0; len], MINUTE);
            let connection = client.get_connection().await.map_err(|e| HandlerError::failed(e.to_string()))?;
            let retried = client.execute_with_retry(Retry::Always, |node| async move { node.call(request(1)).await });
            let replies = [
                retried.await.unwrap(),
                connection.call(request(1)).await.unwrap(),
                connection.call(request(100_000)).await.unwrap(),
                connection.call(request(1).with_headers(in_trace(9))).await.unwrap(),
                connection.request(TIME_LEFT, "", MINUTE).await.unwrap(),
            ];
            Ok(replies.map(|reply| String::from_utf8_lossy(&reply.body).into_owned()).join(",").into())
        }
    });
    rig.server(0).router.on_request(RELAY, relay).unwrap();
    let connection = rig.client(|_| {}).await;
    let connection = connection.get_connection().await.unwrap();
    // A request's own trace stays, and the handler's deadline is not inherited.
    for (headers, seen) in [(in_trace(7), "7,7,7,9,60 s"), (Headers::new(), ",,,9,60 s")] {
        assert_eq!(connection.call(Request::new(RELAY, "", 2 * S).with_headers(headers)).await.unwrap().body, seen);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_told_the_earlier_of_the_timeout_and_the_calls_deadline() {
    let mut rig = reporting(1);
    let client = rig.connected(|config| config.deadline = Some(5 * S)).await;
    for (pause, len, timeout, told) in
        [(0, 1, MINUTE, "5 s"), (0, 100_000, MINUTE, "5 s"), (2, 1, MINUTE, "3 s"), (0, 1, 2 * S, "2 s")]
    {
        let asked = client.execute_with_retry(Retry::Always, |node| async move {
            sleep(pause * S).await;
            node.request(TIME_LEFT, vec![0; len], timeout).await
        });
        assert_eq!(asked.await.unwrap().body, told, "after {pause} s, with {len} bytes and {timeout:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_outlives_its_call_has_no_deadline() {
    let mut rig = reporting(1);
    let client = rig.connected(|config| config.deadline = Some(S)).await;
    let kept = client.execute_with_retry(Retry::Always, |node| async { Ok::<_, cluster_pool::peer::PeerError>(node) });
    for connection in [kept.await.unwrap(), client.get_connection().await.unwrap().into()] {
        sleep(2 * S).await;
        assert_eq!(connection.request(TIME_LEFT, "", MINUTE).await.unwrap().body, "60 s");
    }
}

/// The server ends the request at the deadline too, and its word may arrive first.
#[tokio::test(start_paused = true)]
async fn a_short_deadline_is_no_timeout_of_the_host() {
    for mut rig in [Rig::in_memory(1), Rig::on_lan(1)] {
        let deadline = 100 * MS + MS / 2;
        let client = rig.connected(|config| config.deadline = Some(deadline)).await;
        for work in [STUCK, Work::Takes(200 * MS)] {
            let began = Instant::now();
            let error = client.ask(&Query(Some(work)), Retry::Always, MINUTE).await.unwrap_err();
            assert!(matches!(error, RetryError::Deadline { attempts: 1 }), "{error:?}");
            assert!((deadline..deadline + 2 * MS).contains(&began.elapsed()));
            assert_eq!(client.hosts()[0].avoided_because, None);
        }
    }
}
