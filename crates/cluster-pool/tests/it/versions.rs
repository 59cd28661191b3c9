//! Handshakes with peers that send the hellos of releases: 0.9.0 is welcome, and older ones are refused and told why.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_identity::Identity;
use cluster_pool::frame::{Frame, read_frame, write_frame};
use cluster_pool::hello::HelloError;
use cluster_pool::identity::Validity;
use cluster_pool::pool::{DialError, DialTarget, PoolError, PoolEvent};
use cluster_pool::transport::BiStream;
use cluster_pool::{
    Authority, ConnectionConfig, ConnectionManager, Credentials, QuicConfig, QuicTransport, Role, Transport,
};
use cluster_transport::{CloseCode, Connection, LinkClass};
use cluster_types::NodeId;
use serde::Deserialize;
use tokio::io::AsyncReadExt;

use crate::node::{Node, TIMEOUT, authority, credentials, unix_s, until};
use crate::recorded::{from_hex, of_0_9_0};
use crate::speakers::in_time;
use crate::warnings::Warnings;

const HELLO: u16 = 1;
const WELCOME: u16 = 2;
const REFUSAL: u16 = 3;

/// The member `db-1` of `prod`. 0.8.0 has every flag that it can have, and 0.2.0 comes without and with compression.
const OLD_MEMBERS: [(&str, &str); 4] = [
    ("0.8.0", "01010470726f640464622d3100888e98a8c0e08081014d000a0000018a3e010300020012020307070787"),
    ("0.2.0", "01010470726f640464622d3100888e98a8c0e08081014d000a0000018a3e0103000200120203070707"),
    ("0.2.0", "01010470726f640464622d3100888e98a8c0e08081014d000a0000018a3e010301020012020307070706"),
    ("0.1", "0101000470726f640464622d3100888e98a8c0e08081014d000a0000018a3e010300"),
];

/// A client of that name.
const OLD_CLIENTS: [(&str, &str); 3] = [
    ("0.8.0", "01010470726f640464622d3101888e98a8c0e08081014d000a0000018a3e010301020012020307070786"),
    ("0.2.0", "01010470726f640464622d3101888e98a8c0e08081014d000a0000018a3e0103020200120203070707"),
    ("0.1", "0101000470726f640464622d3101888e98a8c0e08081014d000a0000018a3e010302"),
];

const WAY_UP: &str = "must be upgraded to 0.9.0 first";

/// The fields of a hello that every release has, from the cluster's name on.
#[derive(Debug, Deserialize)]
struct CommonFields {
    cluster: String,
    node: String,
    _client: bool,
    _life: u64,
    _incarnation: u64,
    _addr: SocketAddr,
    _draining: bool,
    _dial: u64,
    _class: u8,
}

/// Decodes a hello as that release does.
fn read_as(release: &str, hello: &[u8]) -> CommonFields {
    let ((min, max), rest) = postcard::take_from_bytes::<(u16, u16)>(hello).unwrap();
    assert!((min..=max).contains(&1), "{release} speaks only protocol 1");
    if release == "0.1" {
        let (_features, fields): (u64, CommonFields) = postcard::from_bytes(rest).unwrap();
        return fields;
    }
    let (fields, _facts, _meta_version, _proof): (CommonFields, Vec<u8>, u32, Vec<u8>) =
        postcard::from_bytes(rest).unwrap();
    fields
}

fn db_1() -> NodeId {
    "db-1".parse().unwrap()
}

fn client(authority: &Authority, name: NodeId) -> Credentials {
    let identity = Identity { cluster: authority.cluster().clone(), role: Role::Client(name) };
    authority.issue_identity(identity, Validity::days(unix_s(), 1)).unwrap()
}

/// A transport without a pool, whose part of the handshake the test plays.
struct Scripted(QuicTransport);

impl Scripted {
    fn new(credentials: &Credentials) -> Self {
        Self(QuicTransport::bind("127.0.0.1:0".parse().unwrap(), QuicConfig::default(), credentials).unwrap())
    }

    fn addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// Dials, and reads the server's hello.
    async fn dial(&self, server: &Node) -> (Arc<dyn Connection>, BiStream) {
        let connection = self.0.connect(server.addr, LinkClass::Control).await.unwrap();
        let (send, mut recv) = in_time("a stream", connection.accept_bi()).await.unwrap();
        let frame = in_time("a hello", read_frame(&mut *recv, 2_048)).await.unwrap();
        assert_eq!(frame.kind, HELLO);
        (connection, (send, recv))
    }

    /// Dials, says this hello, and returns all that the server then sends.
    async fn greet(&self, server: &Node, hello: &[u8]) -> (Arc<dyn Connection>, Vec<u8>) {
        let (connection, (mut send, mut recv)) = self.dial(server).await;
        write_frame(&mut *send, HELLO, hello).await.unwrap();
        send.finish();
        let mut answer = Vec::new();
        in_time("an answer", recv.read_to_end(&mut answer)).await.unwrap();
        (connection, answer)
    }

    /// Accepts a dial, says this hello, answers the dialler's frame with `verdict`, and returns that frame.
    async fn serve(&self, hello: &[u8], verdict: u16) -> (Arc<dyn Connection>, Frame) {
        let incoming = in_time("a dial", self.0.accept()).await.unwrap();
        let connection = in_time("a handshake", incoming.handshake).await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        write_frame(&mut *send, HELLO, hello).await.unwrap();
        let frame = in_time("the dialler's frame", read_frame(&mut *recv, 2_048)).await.unwrap();
        let body = if verdict == REFUSAL { of_0_9_0("refusal, in words") } else { Vec::new() };
        // A dialler that has given its notice may have gone already.
        let _ = write_frame(&mut *send, verdict, &body).await;
        send.finish();
        (connection, frame)
    }
}

#[tokio::test]
async fn a_dialler_of_0_9_0_is_welcome_on_each_kind_of_link() {
    let prod = authority("prod");
    let of_member = credentials(&prod, "db-1");
    let of_client = client(&prod, db_1());
    for (peer, name) in [
        (&of_member, "hello of a member, control"),
        (&of_member, "hello of a member, data"),
        (&of_member, "hello of a member, private"),
        (&of_member, "hello of a member, bulk"),
        (&of_client, "hello of a client, data"),
        (&of_client, "hello of a client, private"),
        (&of_client, "hello of a client, bulk"),
    ] {
        let server = Node::fresh(&credentials(&prod, "server"));
        let (_connection, answer) = Scripted::new(peer).greet(&server, &of_0_9_0(name)).await;
        assert_eq!(answer, of_0_9_0("welcome"), "{name}");
        assert_eq!(server.pool.too_old_peers().refusals, 0);
    }
}

#[tokio::test]
async fn a_server_of_0_9_0_is_dialled_and_can_read_the_hello() {
    let prod = authority("prod");
    let server = Scripted::new(&credentials(&prod, "db-1"));
    let member = Node::fresh(&credentials(&prod, "member"));
    let hello = of_0_9_0("hello of a member, control");
    let name = db_1();
    let (leased, (_connection, frame)) =
        tokio::join!(member.pool.get_or_create(&name, server.addr()), server.serve(&hello, WELCOME));
    assert!(leased.unwrap().remote().offers_lifelines);
    assert_eq!(read_as("0.9.0", &frame.body).node, "member");
    assert_eq!(frame.body.last().unwrap() & 0xc0, 0xc0, "0.9.0 takes a peer without these flags for an older one");
}

#[tokio::test]
async fn a_ping_of_0_9_0_is_answered_with_a_stamp_only_between_members() {
    let prod = authority("prod");
    for (peer, hello, ping, stamp_len) in [
        (client(&prod, db_1()), "hello of a client, data", "ping of a client", 0),
        (credentials(&prod, "db-1"), "hello of a member, data", "ping of a member, stamped 8", 8),
    ] {
        let server = Node::fresh(&credentials(&prod, "server"));
        let peer = Scripted::new(&peer);
        let (connection, _welcome) = peer.greet(&server, &of_0_9_0(hello)).await;
        until("the link is up", || server.pool.open_links(LinkClass::Data) == 1).await;
        connection.send_datagram(of_0_9_0(ping).into()).unwrap();
        let answer = in_time("an answer", connection.read_datagram()).await.unwrap();
        assert_eq!(answer[..answer.len() - stamp_len], of_0_9_0("answer without its stamp"));
    }
}

#[tokio::test]
async fn an_older_dialler_is_refused_in_words_that_it_prints() {
    let prod = authority("prod");
    let said = Warnings::listen();
    let server = Node::fresh(&credentials(&prod, "server"));
    let member = Scripted::new(&credentials(&prod, "db-1"));
    let client = Scripted::new(&client(&prod, db_1()));
    for (peer, hellos) in [(&member, &OLD_MEMBERS[..]), (&client, &OLD_CLIENTS)] {
        for (release, hello) in hellos {
            let (connection, answer) = peer.greet(&server, &from_hex(hello)).await;
            connection.close(CloseCode::REFUSED);
            let frame = read_frame(&mut &answer[..], 2_048).await.unwrap();
            assert_eq!(frame.kind, REFUSAL, "{release}");
            let (code, reason, _holder): (u8, String, Option<SocketAddr>) = postcard::from_bytes(&frame.body).unwrap();
            assert!(code == 0 && reason.starts_with("this process") && reason.contains(WAY_UP), "{release}: {reason}");
        }
    }
    until("all seven refusals are counted", || server.pool.too_old_peers().refusals == 7).await;
    let refused = server.pool.too_old_peers();
    assert_eq!((refused.nodes, refused.clients), (vec![db_1()], vec![db_1()]));
    assert_eq!(said.count(WAY_UP), 2, "once for the member, and once for the client");
    assert!(server.pool.is_empty(LinkClass::Control) && server.pool.stats().places == 0);

    let _upgraded = member.greet(&server, &of_0_9_0("hello of a member, control")).await;
    until("the upgraded member is no longer listed", || server.pool.too_old_peers().nodes.is_empty()).await;
}

/// It cannot decode the server's hello, and so hangs up before it has said or heard anything.
#[tokio::test]
async fn a_dialler_of_0_1_is_named_in_the_servers_log() {
    let prod = authority("prod");
    let said = Warnings::listen();
    let server = Node::fresh(&credentials(&prod, "server"));
    let old = Scripted::new(&credentials(&prod, "db-1"));
    let (connection, _stream) = old.dial(&server).await;
    connection.close(CloseCode::PROTOCOL);
    let line = said.why_rejected(old.addr()).await;
    assert!(line.contains("version 0.1") && line.contains(WAY_UP), "{line}");
}

/// An older server logs the name in a hello if it is not that of the certificate.
#[tokio::test]
async fn an_older_server_is_refused_in_words_that_it_logs() {
    let prod = authority("prod");
    let said = Warnings::listen();
    let old = Scripted::new(&credentials(&prod, "db-1"));
    let member = Node::fresh(&credentials(&prod, "member"));
    let name = db_1();
    for (release, hello) in OLD_MEMBERS {
        let hello = from_hex(hello);
        let (leased, (_connection, frame)) =
            tokio::join!(member.pool.get_or_create(&name, old.addr()), old.serve(&hello, REFUSAL));
        let Err(PoolError::Dial { source, .. }) = leased else { panic!("{release}: {leased:?}") };
        assert!(matches!(*source, DialError::Hello(HelloError::TooOld)), "{release}: {source}");
        assert!(source.chain().starts_with("the peer runs a version older than 0.9.0"), "{source}");
        assert_eq!(frame.kind, HELLO);
        let notice = read_as(release, &frame.body);
        assert_eq!(notice.cluster, "prod");
        assert!(notice.node.starts_with("member (this process") && notice.node.contains(WAY_UP), "{notice:?}");
    }
    let refused = member.pool.too_old_peers();
    assert_eq!((refused.refusals, refused.nodes), (4, vec![db_1()]));
    assert_eq!(said.count(WAY_UP), 1);
}

#[tokio::test]
async fn a_client_names_the_way_up_for_an_older_server() {
    let prod = authority("prod");
    let old = Scripted::new(&credentials(&prod, "db-1"));
    let config = ConnectionConfig::new([old.addr().to_string()]);
    let app = ConnectionManager::start(&client(&prod, "app".parse().unwrap()), config).await.unwrap();
    let hello = from_hex(OLD_MEMBERS[0].1);
    let (connected, (_connection, frame)) = tokio::join!(app.get_connection(), old.serve(&hello, REFUSAL));
    let error = connected.unwrap_err().to_string();
    assert!(error.contains(WAY_UP), "{error}");
    assert!(read_as("0.8.0", &frame.body).node.contains(WAY_UP));
}

/// Whatever its version, it may hold a name, or have the first address of a member that answers at its second.
#[tokio::test]
async fn an_older_server_still_says_who_it_is() {
    let prod = authority("prod");
    let old = Scripted::new(&credentials(&prod, "db-1"));
    let mut member = Node::fresh(&credentials(&prod, "member"));
    let say_hello = async || {
        let connection = in_time("a dial", old.0.accept()).await.unwrap().handshake.await.unwrap();
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        write_frame(&mut *send, HELLO, &from_hex(OLD_MEMBERS[0].1)).await.unwrap();
        in_time("the dialler's close", connection.closed()).await;
    };
    let (found, ()) = tokio::join!(member.pool.who_is_at(old.addr(), TIMEOUT), say_hello());
    assert_eq!(found.unwrap().node, db_1());

    member.pool.dial_control(DialTarget { addr: old.addr(), node: Some("db-2".parse().unwrap()) });
    say_hello().await;
    let failure = |event| if let PoolEvent::Dialled { outcome, .. } = event { outcome.err() } else { None };
    let error = member.event("failed dial", failure).await;
    assert!(matches!(*error, DialError::Hello(HelloError::WrongNode { .. })), "{error}");
    assert_eq!(member.pool.too_old_peers().refusals, 0);
}
