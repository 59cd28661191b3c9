//! Until the hellos and the welcome have been exchanged, nothing else is sent on a connection. The peer in these tests
//! takes one step at a time, and sends datagrams too early.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_pool::frame::{read_frame, write_frame};
use cluster_pool::hello::{Admission, Refusal};
use cluster_pool::pool::{DialTarget, PoolEvent};
use cluster_pool::transport::BiStream;
use cluster_pool::{Hello, PoolConfig, QuicConfig, QuicTransport, Serving, Transport};
use cluster_transport::{Connection, LinkClass};
use tokio::sync::Semaphore;

use crate::node::{Node, authority, credentials};
use crate::recorded::of_0_9_0;
use crate::speakers::in_time;

const HELLO: u16 = 1;
const WELCOME: u16 = 2;

/// The hello of the member `db-1` of `prod`, for a control link.
fn golden() -> Vec<u8> {
    of_0_9_0("hello of a member, control")
}

/// Admits no peer before it is told to.
#[derive(Debug)]
struct Hesitating {
    asked: Semaphore,
    decided: Semaphore,
}

#[async_trait]
impl Admission for Hesitating {
    async fn admit(&self, _: &Hello, _: LinkClass) -> Result<(), Refusal> {
        self.asked.add_permits(1);
        self.decided.acquire().await.unwrap().forget();
        Ok(())
    }
}

/// Reads the next frame, which must be of this kind.
async fn hear((_, recv): &mut BiStream, kind: u16) {
    let frame = in_time("a frame", read_frame(&mut **recv, 4_096)).await.unwrap();
    assert_eq!(frame.kind, kind);
}

async fn say((send, _): &mut BiStream, kind: u16, body: &[u8]) {
    write_frame(&mut **send, kind, body).await.unwrap();
}

fn too_early(connection: &dyn Connection) {
    connection.send_datagram("too early".into()).unwrap();
}

/// The owner's first event must be the link, whatever arrived before. A datagram sent then must be the first that the
/// other side gets, on a path that keeps the order.
async fn nothing_was_said_before(node: &mut Node, connection: &dyn Connection) {
    let first = in_time("an event", node.events.recv()).await.unwrap();
    let PoolEvent::LinkUp(link) = first else { panic!("before the link: {first:?}") };
    link.send_datagram("in time").unwrap();
    let heard = in_time("a datagram", connection.read_datagram()).await.unwrap();
    assert_eq!(heard, "in time", "another datagram arrived first");
}

#[tokio::test]
async fn the_accepting_side_exchanges_no_datagrams_before_the_welcome() {
    let prod = authority("prod");
    let admission = Arc::new(Hesitating { asked: Semaphore::new(0), decided: Semaphore::new(0) });
    let serving = Serving { admission: Arc::clone(&admission) as _, ..Serving::default() };
    let any = "127.0.0.1:0".parse().unwrap();
    let of_member = credentials(&prod, "member");
    let mut member = Node::serving(&of_member, 1, any, PoolConfig::default(), serving, QuicConfig::default());
    let stranger = QuicTransport::bind(any, QuicConfig::default(), &credentials(&prod, "db-1")).unwrap();

    let connection = stranger.connect(member.addr, LinkClass::Control).await.unwrap();
    too_early(&*connection);
    let mut stream = in_time("a stream", connection.accept_bi()).await.unwrap();
    hear(&mut stream, HELLO).await;
    too_early(&*connection);
    say(&mut stream, HELLO, &golden()).await;
    in_time("the admission check", admission.asked.acquire()).await.unwrap().forget();
    too_early(&*connection);
    assert!(member.pool.is_empty(LinkClass::Control), "nobody was let in yet");
    admission.decided.add_permits(1);
    hear(&mut stream, WELCOME).await;
    nothing_was_said_before(&mut member, &*connection).await;
}

#[tokio::test]
async fn the_dialling_side_exchanges_no_datagrams_before_the_welcome() {
    let prod = authority("prod");
    let any = "127.0.0.1:0".parse().unwrap();
    let far = QuicTransport::bind(any, QuicConfig::default(), &credentials(&prod, "db-1")).unwrap();
    let mut member = Node::fresh(&credentials(&prod, "member"));
    member.pool.dial_control(DialTarget { addr: far.local_addr(), node: Some("db-1".parse().unwrap()) });

    let incoming = in_time("a dial", far.accept()).await.unwrap();
    let connection = in_time("a handshake", incoming.handshake).await.unwrap();
    too_early(&*connection);
    let mut stream = connection.open_bi().await.unwrap();
    say(&mut stream, HELLO, &golden()).await;
    too_early(&*connection);
    hear(&mut stream, HELLO).await;
    too_early(&*connection);
    assert!(member.pool.is_empty(LinkClass::Control), "it was not welcomed yet");
    say(&mut stream, WELCOME, &[]).await;
    nothing_was_said_before(&mut member, &*connection).await;
}
