//! What handlers learn from their context, and how it affects the calls that they make.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::{PeerError, StreamOptions, TraceParent};
use cluster_pool::{
    Channel, Context, Fate, HandlerError, Headers, Message, Request, Router, message_fn, request_fn, stream_fn,
};
use cluster_transport::RuntimeSpawner;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use crate::node::{TIMEOUT, authority, credentials, until};
use crate::speakers::{ECHO, Speaker, WORDS, in_time, outcome, pair};

const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

fn headers(pairs: &[(&str, &str)]) -> Headers {
    let mut headers = Headers::new();
    pairs.iter().for_each(|(name, value)| headers.insert(name, value).unwrap());
    headers
}

/// What a handler sees, as text. The time left is rounded down to ten seconds.
fn seen(context: &Context) -> String {
    let left = context.time_left().map(|left| left.as_secs() / 10 * 10);
    format!("{} on {}, {:?}, {left:?} s", context.node(), context.channel(), context.headers())
}

#[tokio::test]
async fn a_handler_sees_the_sender_and_the_headers() {
    let (told, mut heard) = mpsc::channel(1);
    let note = message_fn(move |context, message| {
        let (told, same) = (told.clone(), *context.headers() == message.headers);
        async move { told.send((seen(&context), same)).await.map_err(|e| HandlerError::failed(e.to_string())) }
    });
    let say = request_fn(|context: Context, _| async move { Ok(seen(&context).into()) });
    let write = stream_fn(|context: Context, mut stream| async move {
        stream.send.write_all(seen(&context).as_bytes()).await.unwrap();
        stream.send.finish();
    });
    let router = Router::builder().on_message(WORDS, note).on_request(ECHO, say).on_stream(WORDS, write);
    let (mut a, b) = pair(router.build().unwrap());
    let peer = a.peer(&b);
    let tenant = || headers(&[("tenant", "acme")]);

    let ticket = peer.send(Message::new(WORDS, "x").with_headers(tenant())).await.unwrap();
    let of_message = r#"a on channel 1, {"tenant": "acme"}, None s"#;
    assert_eq!(in_time("a message", heard.recv()).await, Some((of_message.into(), true)));
    assert_eq!(outcome(ticket).await.to_string(), "delivered");

    let asked = |body: Vec<u8>| Request::new(ECHO, body, Duration::from_secs(25)).with_headers(tenant());
    // On a stream of its own, then on the lane that the first requests made worthwhile, and on its own stream again,
    // because it is long.
    for body in [1, 1, 1, 100_000] {
        let reply = peer.call(asked(vec![7; body])).await.unwrap();
        assert_eq!(reply.body, r#"a on channel 2, {"tenant": "acme"}, Some(20) s"#, "{body}");
    }

    for (ends, left) in [(None, "None"), (Some(Duration::from_secs(45)), "Some(40)")] {
        let ends = ends.map(|span| tokio::time::Instant::now() + span);
        let options = StreamOptions::new(TIMEOUT).with_headers(tenant()).with_deadline(ends);
        let mut stream = peer.open_stream(WORDS, options).await.unwrap();
        let mut text = String::new();
        in_time("its words", stream.recv.read_to_string(&mut text)).await.unwrap();
        assert_eq!(text, format!(r#"a on channel 1, {{"tenant": "acme"}}, {left} s"#));
    }
}

/// Three nodes: the second one asks the third, and would wait for it much longer than the first one waits. It does not
/// matter where the handlers run.
#[tokio::test]
async fn a_nested_call_inherits_the_deadline_and_trace_of_its_caller() {
    let authority = authority("prod");
    let node = |name: &str, router: Router| Speaker::new(&credentials(&authority, name), router);
    let say = request_fn(|context: Context, _| async move { Ok(seen(&context).into()) });
    let never = request_fn(|_, _| std::future::pending());
    let c = node("c", Router::builder().on_request(ECHO, say).on_request(WORDS, never).build().unwrap());
    let elsewhere = Router::builder().run_on(Arc::new(RuntimeSpawner::current())).build().unwrap();
    for (name, router) in [("b1", Router::new()), ("b2", elsewhere)] {
        let (mut a, mut b) = (node("a", Router::new()), node(name, router));
        let to_c = b.peer(&c);
        let pass_on = request_fn(move |context: Context, _| {
            let to_c = to_c.clone();
            async move {
                let which = if context.headers().is_empty() { WORDS } else { ECHO };
                let asked = to_c.request(which, "", Duration::from_secs(600)).await;
                asked.map(|reply| reply.body).map_err(|e| HandlerError::failed(e.to_string()))
            }
        });
        b.router.on_request(ECHO, pass_on).unwrap();
        let peer = a.peer(&b);
        let beside = headers(&[("tracestate", "of=a"), ("traceparent", TRACE), ("tenant", "acme")]);
        let request = Request::new(ECHO, "", Duration::from_secs(25)).with_headers(beside);
        let words = |left: u32| {
            format!(r#"{name} on channel 2, {{"traceparent": "{TRACE}", "tracestate": "of=a"}}, Some({left}) s"#)
        };
        assert_eq!(peer.call(request.clone()).await.unwrap().body, words(20 + 30), "it may outlive its caller");
        b.router.cancel_on_drop(ECHO);
        assert_eq!(peer.call(request).await.unwrap().body, words(20));

        let given_up = peer.request(ECHO, "", Duration::from_millis(300)).await.unwrap_err();
        assert_eq!(given_up.fate(), Fate::MaybeDelivered, "{given_up}");
        // Reported by its own deadline, or by that of the node behind it.
        assert!(matches!(given_up, PeerError::Timeout { .. } | PeerError::HandlerFailed { .. }), "{given_up}");
        until("the third is not asked any more", || c.router.stats().cancelled > 0).await;
    }
}

#[tokio::test]
async fn a_trace_is_what_the_header_says_or_nothing() {
    let say = request_fn(|context: Context, _| async move { Ok(format!("{:?}", context.trace()).into()) });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, say).build().unwrap());
    let peer = a.peer(&b);
    let place: TraceParent = TRACE.parse().unwrap();
    for (text, trace) in [(TRACE, Some(place)), ("yes", None)] {
        let request = Request::new(ECHO, "", TIMEOUT).with_headers(headers(&[("traceparent", text)]));
        assert_eq!(peer.call(request).await.unwrap().body, format!("{trace:?}"));
    }
}

/// Tasks that a handler has spawned learn that the caller no longer waits, whatever the reason.
#[tokio::test]
async fn whatever_a_handler_has_spawned_is_told_of_its_end() {
    let (told, mut heard) = mpsc::channel(1);
    let tasks = TaskTracker::new();
    let spawns = request_fn(move |context: Context, body: Bytes| {
        let (told, token) = (told.clone(), context.cancellation());
        tasks.spawn(async move {
            token.cancelled().await;
            let late = context.cancellation().is_cancelled();
            told.send((body.clone(), late)).await
        });
        async move { std::future::pending().await }
    });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, spawns).build().unwrap());
    let peer = a.peer(&b);
    for asked in ["by itself", "on a lane", "on a lane again"] {
        let given_up = peer.request(ECHO, asked, Duration::from_millis(100)).await;
        assert!(given_up.is_err());
        assert_eq!(in_time("the end", heard.recv()).await, Some((asked.into(), true)));
    }
}

#[tokio::test]
async fn handlers_come_and_go_while_a_node_runs() {
    let (mut a, b) = pair(Router::new());
    let peer = a.peer(&b);
    let refused = peer.request(ECHO, "1", TIMEOUT).await.unwrap_err();
    assert_eq!(refused.fate(), Fate::NotSent, "{refused}");

    let (go_on, begun) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let waits = {
        let (go_on, begun) = (Arc::clone(&go_on), Arc::clone(&begun));
        request_fn(move |_, body: Bytes| {
            let (go_on, begun) = (Arc::clone(&go_on), Arc::clone(&begun));
            async move {
                begun.notify_one();
                go_on.notified().await;
                Ok(body)
            }
        })
    };
    b.router.on_request(ECHO, Arc::clone(&waits)).unwrap();
    let taken = b.router.on_request(ECHO, waits).unwrap_err();
    assert_eq!(taken.channel, ECHO);
    let mut asked = JoinSet::new();
    asked.spawn({
        let peer = peer.clone();
        async move { peer.request(ECHO, "2", TIMEOUT).await }
    });
    in_time("the handler", begun.notified()).await;
    assert!(b.router.remove(ECHO));
    assert!(!b.router.remove(ECHO), "it is gone");
    let refused = peer.request(ECHO, "3", TIMEOUT).await.unwrap_err();
    assert_eq!(refused.fate(), Fate::NotSent, "{refused}");
    go_on.notify_one();
    assert_eq!(asked.join_next().await.unwrap().unwrap().unwrap().body, "2", "what was begun is finished");
}

/// One router for two nodes: each handler finds its own node.
#[tokio::test]
async fn a_handler_finds_whom_its_router_belongs_to() {
    let found = Arc::new(Mutex::new(Vec::new()));
    let note = {
        let found = Arc::clone(&found);
        request_fn(move |context: Context, _| {
            let owner = context.owner::<&'static str>().map(|owner| *owner);
            found.lock().unwrap().push((owner, context.owner::<Channel>().is_some()));
            async { Ok(Bytes::new()) }
        })
    };
    let router = Router::builder().on_request(ECHO, note).build().unwrap();
    for router in [router.owned_by(Arc::new("first")), router.owned_by(Arc::new("second")), router] {
        let (mut a, b) = pair(router);
        a.peer(&b).request(ECHO, "", TIMEOUT).await.unwrap();
    }
    let found = found.lock().unwrap().clone();
    assert_eq!(found, [(Some("first"), false), (Some("second"), false), (None, false)]);
}
