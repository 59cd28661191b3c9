//! Messages, requests and streams to members by name, and how peers follow what membership knows.

mod threads;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::pool::Context;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::peer::{NotSent, PeerEvent};
use cluster_manager::pool::router::StreamHandler;
use cluster_manager::pool::transport::{CloseCode, stream_code};
use cluster_manager::{
    Authority, Channel, Cluster, Fate, HandlerError, Message, MessageError, NodeId, Outcome, Received, Request, Router,
    message_fn, request_fn, stream_fn,
};
use futures_util::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::{Service, ServiceExt};

use crate::handle::{TIMEOUT, about, until};

const WORDS: Channel = Channel(1);
const ECHO: Channel = Channel(2);
const UPPER: Channel = Channel(3);

#[derive(Debug)]
struct Upper;

#[async_trait]
impl StreamHandler for Upper {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut text = String::new();
        if stream.recv.read_to_string(&mut text).await.is_ok() {
            let _ = stream.send.write_all(text.to_uppercase().as_bytes()).await;
            stream.send.finish();
        }
    }
}

/// A router that echoes, answers in upper case, and passes on messages.
fn router() -> (Router, mpsc::Receiver<(NodeId, Received)>) {
    let (told, heard) = mpsc::channel(100);
    let take = message_fn(move |from: Context, message| {
        let told = told.clone();
        async move { told.send((from.node().clone(), message)).await.map_err(|e| HandlerError::failed(e.to_string())) }
    });
    let router = Router::builder()
        .on_message(WORDS, take)
        .on_request(ECHO, request_fn(|_, body| async move { Ok(body) }))
        .on_stream(UPPER, Arc::new(Upper))
        .build();
    (router.expect("one handler each"), heard)
}

async fn start(name: &str, authority: &Authority, router: Router) -> Cluster {
    Cluster::local(name, authority).router(router).start().await.expect("it starts")
}

async fn join(node: &Cluster, through: &Cluster) {
    let mut events = through.subscribe();
    node.join([through.local_addr()]).await.expect("joined");
    let joined = about("joined", node.node().as_str());
    until(&mut events, "the newcomer", joined).await;
}

#[tokio::test]
async fn members_talk_by_name() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (serving, mut heard) = router();
    let a = start("a", &authority, Router::new()).await;
    let b = start("b", &authority, serving).await;
    join(&b, &a).await;
    let to_b = b.node();

    let ticket = a.send(to_b, Message::new(WORDS, "hello")).await.expect("taken");
    let (from, message) = heard.recv().await.expect("it arrives");
    assert_eq!((from.as_str(), &message.body[..], message.life), ("a", &b"hello"[..], a.life()));
    assert_eq!(ticket.await, Outcome::Delivered { life: b.life() });
    let reply = a.request(to_b, ECHO, "well?", TIMEOUT).await.expect("answered");
    assert_eq!((reply.body, reply.life), ("well?".into(), b.life()));
    let mut stream = a.open_stream(to_b, UPPER, TIMEOUT).await.expect("opened");
    stream.send.write_all(b"shout").await.expect("open");
    stream.send.finish();
    let mut answer = String::new();
    stream.recv.read_to_string(&mut answer).await.expect("answered");
    assert_eq!(answer, "SHOUT");
    // An open stream would delay the end.
    drop(stream);
    // Messages without a handler arrive in the peer's inbox: here, from b to a.
    let back = b.peer(a.node()).expect("a member");
    let from_b = a.peer(to_b).expect("a member");
    let ticket = back.send(Message::new(Channel(77), "psst")).await.expect("taken");
    assert_eq!(from_b.receive().await.expect("open").body, "psst");
    assert!(matches!(ticket.await, Outcome::Delivered { .. }));
    assert!(a.links().peers()[0].to_string().starts_with(&format!("b at {} is connected", b.local_addr())));

    let mut service = a.service(to_b);
    let reply = service.ready().await.expect("there is room").call(Request::new(ECHO, "tower", TIMEOUT)).await;
    assert_eq!(reply.expect("answered").body, "tower");
    drop(service);

    let nobody: NodeId = "nobody".parse().expect("a name");
    let error = a.request(&nobody, ECHO, "x", TIMEOUT).await.expect_err("nobody to ask");
    assert_eq!((error.fate(), error.is_unreachable()), (Fate::NotSent, true), "{error}");
    let refused = a.request(to_b, Channel(99), "x", TIMEOUT).await.expect_err("nobody serves it");
    assert_eq!((refused.fate(), refused.is_unreachable()), (Fate::NotSent, false), "{refused}");
    let service = a.service(&nobody).oneshot(Request::new(ECHO, "x", TIMEOUT)).await;
    assert_eq!(service.expect_err("nobody to ask").to_string(), error.to_string());
    for node in [&a, &b] {
        let report = node.shutdown(TIMEOUT).await;
        assert!(report.phases.iter().all(|phase| phase.ok), "{report}");
    }
    assert!(matches!(a.peer(to_b), Err(MessageError::ShuttingDown)));
}

/// Through the same handlers as others' messages, but without a link.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_node_talks_with_itself() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (serving, mut heard) = router();
    let a = start("a", &authority, serving).await;
    let mut tickets = Vec::new();
    for n in 0..10 {
        tickets.push(a.send(a.node(), Message::new(WORDS, n.to_string())).await.expect("taken"));
    }
    for n in 0..10 {
        let (from, message) = heard.recv().await.expect("it arrives");
        assert_eq!((from.as_str(), message.body, message.life), ("a", n.to_string().into(), a.life()));
    }
    for ticket in tickets {
        assert_eq!(ticket.await, Outcome::Delivered { life: a.life() });
    }
    assert_eq!(a.request(a.node(), ECHO, "well?", TIMEOUT).await.expect("answered").body, "well?");
    let served = a.service(a.node()).oneshot(Request::new(ECHO, "tower", TIMEOUT)).await;
    assert_eq!(served.expect("answered").body, "tower");
    let refused = a.request(a.node(), WORDS, "x", TIMEOUT).await.expect_err("nobody serves it");
    assert_eq!(refused.to_string(), format!("a refused it (unsupported): the peer has no handler for {WORDS}"));
    let refused = a.send(a.node(), Message::new(ECHO, "x")).await.expect("taken").await;
    assert_eq!(refused.to_string(), "not handled: the receiver refused it: unsupported");
    let shouted = [a.open_stream(a.node(), UPPER, TIMEOUT).await, a.open_bulk(a.node(), UPPER, TIMEOUT).await];
    for stream in shouted {
        let mut stream = stream.expect("opened");
        stream.send.write_all(b"shout").await.expect("open");
        stream.send.finish();
        let mut answer = String::new();
        stream.recv.read_to_string(&mut answer).await.expect("answered");
        assert_eq!(answer, "SHOUT");
    }
    let mut nobodys = a.open_stream(a.node(), WORDS, TIMEOUT).await.expect("opened");
    let refused = nobodys.recv.read_u8().await.expect_err("nobody serves it");
    assert_eq!(stream_code(&refused), Some(CloseCode::UNSUPPORTED));
    assert!(matches!(a.peer(a.node()), Err(MessageError::Myself)), "no link leads there");
    // A stream that is open when the node ends is cut off.
    let mut held = a.open_stream(a.node(), UPPER, TIMEOUT).await.expect("opened");
    a.shutdown(TIMEOUT).await;
    let ended = a.request(a.node(), ECHO, "x", TIMEOUT).await.expect_err("it has ended");
    assert_eq!(ended.fate(), Fate::NotSent, "{ended}");
    assert_eq!(stream_code(&held.recv.read_u8().await.expect_err("it is over")), Some(CloseCode::CANCELLED));
}

/// Queued messages are handled, and a handler that would go on for ever can still finish cleanly.
#[tokio::test]
async fn messages_and_streams_from_a_node_to_itself_finish_before_it_shuts_down() {
    let authority = Cluster::local_authority("test").expect("an authority");
    // No message is handled before the end has begun.
    let ending = CancellationToken::new();
    let begins = ending.clone();
    let slow = message_fn(move |_from, _message| {
        let ending = ending.clone();
        async move {
            ending.cancelled().await;
            Ok(())
        }
    });
    let talk = stream_fn(move |context: Context, mut stream: LinkStream| {
        let begins = begins.clone();
        async move {
            context.winding_down().await;
            begins.cancel();
            stream.send.write_all(b"goodbye").await.expect("it is heard");
            stream.send.finish();
        }
    });
    let serving = Router::builder().on_message(WORDS, slow).on_stream(UPPER, talk).build().expect("two channels");
    let a = start("a", &authority, serving).await;
    let mut stream = a.open_stream(a.node(), UPPER, TIMEOUT).await.expect("opened");
    let mut tickets = Vec::new();
    for n in 0..20 {
        tickets.push(a.send(a.node(), Message::new(WORDS, n.to_string())).await.expect("taken"));
    }
    let hearing = async {
        let mut last = String::new();
        stream.recv.read_to_string(&mut last).await.expect("its end");
        last
    };
    let (report, last) = tokio::join!(a.shutdown(TIMEOUT), hearing);
    assert!(report.is_clean(), "{report}");
    assert_eq!(last, "goodbye");
    for ticket in tickets {
        assert_eq!(ticket.await, Outcome::Delivered { life: a.life() });
    }
}

/// A handler sends a request to a third member through its own node, even if it was added later, and holds the last
/// handle for a while.
#[tokio::test]
async fn a_handler_has_its_node_and_does_not_keep_it() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (echo, _heard) = router();
    let (asked, mut begun) = mpsc::channel(1);
    let pass_on = request_fn(move |context: Context, body| {
        let asked = asked.clone();
        async move {
            let cluster = Cluster::of(&context).ok_or_else(|| HandlerError::rejected("it has ended"))?;
            if body == "wait" {
                asked.send(()).await.map_err(|e| HandlerError::failed(e.to_string()))?;
                context.cancellation().cancelled().await;
                return Err(HandlerError::rejected("its caller has given up"));
            }
            let c = "c".parse().expect("a name");
            let reply = cluster.request(&c, ECHO, body, TIMEOUT).await;
            reply.map(|reply| reply.body).map_err(|e| HandlerError::failed(e.to_string()))
        }
    });
    let a = start("a", &authority, Router::new()).await;
    let (b, c) = (start("b", &authority, Router::new()).await, start("c", &authority, echo).await);
    b.router().on_request(ECHO, pass_on).expect("nobody serves it yet");
    join(&b, &a).await;
    join(&c, &b).await;
    assert_eq!(a.request(b.node(), ECHO, "well?", TIMEOUT).await.expect("answered").body, "well?");

    let (mut events, node) = (a.subscribe(), b.node().clone());
    let mut waits = JoinSet::new();
    waits.spawn({
        let (a, node) = (a.clone(), node.clone());
        async move { a.request(&node, ECHO, "wait", TIMEOUT).await }
    });
    begun.recv().await.expect("the handler runs");
    drop(b);
    assert!(a.request(&node, ECHO, "still there?", TIMEOUT).await.is_ok(), "the handler holds it");
    waits.abort_all();
    until(&mut events, "its end", about("left", "b")).await;
    for node in [a, c] {
        node.shutdown(TIMEOUT).await;
    }
}

#[tokio::test]
async fn send_to_gives_an_outcome_for_each_member() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = start("a", &authority, Router::new()).await;
    let ((serving_b, mut heard_b), (serving_c, mut heard_c)) = (router(), router());
    let (b, c) = (start("b", &authority, serving_b).await, start("c", &authority, serving_c).await);
    join(&b, &a).await;
    join(&c, &a).await;
    let mut outcomes: Vec<_> = a.send_to(|_| true, Message::new(WORDS, "all of you")).collect().await;
    outcomes.sort_by(|(one, _), (other, _)| one.cmp(other));
    let ended: Vec<_> =
        outcomes.iter().map(|(node, outcome)| (node.as_str(), outcome.as_ref().expect("taken"))).collect();
    assert_eq!(ended, [("b", &Outcome::Delivered { life: b.life() }), ("c", &Outcome::Delivered { life: c.life() })]);
    for heard in [&mut heard_b, &mut heard_c] {
        assert_eq!(heard.recv().await.expect("it arrives").1.body, "all of you");
    }
    for node in [a, b, c] {
        node.shutdown(TIMEOUT).await;
    }
}

/// Two members; the second one accepts no connections for messages.
async fn with_one_who_has_no_room() -> (Cluster, Cluster) {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = start("a", &authority, Router::new()).await;
    let b =
        Cluster::local("b", &authority).configure(|config| config.pool.max_total = 0).start().await.expect("it starts");
    join(&b, &a).await;
    (a, b)
}

/// Messages queued for a member that leaves are reported as not sent, and later requests fail because it is no longer a
/// member.
#[tokio::test]
async fn a_member_that_leaves_takes_its_peer_with_it() {
    let (a, b) = with_one_who_has_no_room().await;
    let (node, mut events) = (b.node().clone(), a.subscribe());
    // It accepts no connection, so the message waits.
    let ticket = a.send(&node, Message::new(WORDS, "too late")).await.expect("taken");
    let report = b.shutdown(TIMEOUT).await;
    assert!(report.phases.iter().all(|phase| phase.ok), "{report}");
    until(&mut events, "b left", about("left", "b")).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, ticket).await.expect("told"), Outcome::NotSent(NotSent::Closed));
    let gone = a.request(&node, ECHO, "x", TIMEOUT).await.expect_err("it has left");
    assert!(matches!(gone, MessageError::NotAMember { .. }), "{gone}");
    a.shutdown(TIMEOUT).await;
}

/// Membership does not hold a full pool against a member.
#[tokio::test]
async fn a_request_to_a_member_without_room_says_so() {
    let (a, b) = with_one_who_has_no_room().await;
    let mut events = a.peer(b.node()).expect("a member").events();
    drop(a.send(b.node(), Message::new(WORDS, "x")).await.expect("queued"));
    let refused =
        async { while !matches!(events.next().await.expect("it is open"), PeerEvent::ConnectFailed { .. }) {} };
    tokio::time::timeout(TIMEOUT, refused).await.expect("a dial fails");
    let error =
        a.request(b.node(), ECHO, "x", Duration::from_millis(10)).await.expect_err("it has no place for anybody");
    assert!(error.to_string().contains("the peer has reached its connection limit"), "{error}");
    assert_eq!(error.fate(), Fate::NotSent);
    assert!(a.member("b").expect("known").state.is_live());
    a.shutdown(TIMEOUT).await;
    b.shutdown(TIMEOUT).await;
}

/// As for an upgrade: the node keeps its keys, and messages to it wait.
#[tokio::test]
async fn a_restarted_member_keeps_its_placement_and_its_queued_messages() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = start("a", &authority, Router::new()).await;
    let b = start("b", &authority, Router::new()).await;
    join(&b, &a).await;
    let keys: Vec<String> = (0..40).map(|key| key.to_string()).collect();
    let owners = || keys.iter().map(|key| a.placement(|_| 1).owner(key).cloned()).collect::<Vec<_>>();
    let (before, to_b) = (owners(), b.node().clone());
    assert!(before.contains(&Some(to_b.clone())));

    let mut events = a.subscribe();
    let leaving = b.shutdown_to_restart(Duration::from_secs(60), TIMEOUT).await;
    assert!(leaving.is_clean(), "{leaving}");
    until(&mut events, "the leave", about("away", "b")).await;
    assert_eq!(owners(), before);
    let ticket = a.send(&to_b, Message::new(WORDS, "welcome back")).await.expect("taken");

    let (serving, mut heard) = router();
    let again = start("b", &authority, serving).await;
    again.join([a.local_addr()]).await.expect("joined");
    assert_eq!(&heard.recv().await.expect("it arrives").1.body[..], b"welcome back");
    assert_eq!(ticket.await, Outcome::Delivered { life: again.life() });
    assert_eq!(owners(), before);
}
