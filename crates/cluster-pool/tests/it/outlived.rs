//! Links that outlive the certificates they were made with, or the trust in them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_identity::Revocations;
use cluster_pool::identity::{CredentialsSource, Naming, Role, Token, TokenSource, Validity};
use cluster_pool::link::Link;
use cluster_pool::pool::{PoolError, PoolEvent};
use cluster_pool::{Authority, Credentials, PoolConfig, QuicConfig, Serving};
use cluster_transport::{CertificateFault, CloseCode, ConnectionError, LinkClass};
use outside_tools::openssl::{BOTH_USAGES, Openssl};
use outside_tools::skip_without;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};

use crate::node::{Node, TIMEOUT, authority, echo, echo_on, unix_s, until};

/// The wall clock for the nodes of a test.
#[derive(Clone)]
struct Clock(Arc<AtomicU64>);

impl Clock {
    fn new() -> Self {
        Self(Arc::new(AtomicU64::new(unix_s())))
    }

    fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Sets the clock. Setting revocations makes the nodes check their links.
    fn set(&self, unix_s: u64, nodes: [&Node; 2]) {
        self.0.store(unix_s, Ordering::Relaxed);
        for node in nodes {
            node.pool.revoke(Revocations::none());
        }
    }

    fn node(&self, credentials: &Credentials) -> Node {
        let clock = self.clone();
        let unix_time = Arc::new(move || Duration::from_secs(clock.now())) as _;
        let quic = QuicConfig { unix_time: Some(unix_time), ..QuicConfig::default() };
        let (addr, config) = ("127.0.0.1:0".parse().unwrap(), PoolConfig::default());
        Node::serving(
            credentials,
            1,
            addr,
            config,
            Serving { streams: crate::node::echoing(), ..Serving::default() },
            quic,
        )
    }
}

const HOUR: u64 = 3_600;

fn for_an_hour(authority: &Authority, name: &str, from: u64) -> Credentials {
    authority.issue(&name.parse().unwrap(), Validity { from_unix_s: from - 60, until_unix_s: from + HOUR }).unwrap()
}

/// Both links between two nodes: the control link and the data link.
async fn linked(a: &mut Node, b: &mut Node) -> [Link; 2] {
    a.dial(b);
    let (control, _) = (a.link_up().await, b.link_up().await);
    [control, a.data(b).await.link().clone()]
}

/// Certificates that are renewed in time never cost a link: an hour after the old ones have expired, both links have a
/// successor, and open streams on them are finished.
#[tokio::test]
async fn links_whose_certificates_have_ended_are_renewed() {
    let (authority, clock) = (authority("prod"), Clock::new());
    let (began, [mut a, mut b]) =
        (clock.now(), ["a", "b"].map(|name| clock.node(&for_an_hour(&authority, name, clock.now()))));
    let [control, data] = linked(&mut a, &mut b).await;
    let mut in_flight = data.open_bi().await.unwrap();
    for node in [&a, &b] {
        node.pool.reload(&for_an_hour(&authority, node.name.as_str(), began + HOUR / 2)).unwrap();
    }
    // The old certificates have expired, but the hour of grace is not over.
    clock.set(began + 2 * HOUR - 1, [&a, &b]);
    assert_eq!(echo(&data, b"well?").await, b"well?");
    assert!(!data.is_winding_down() && !control.is_dead());

    for node in [&a, &b] {
        node.pool.reload(&for_an_hour(&authority, node.name.as_str(), began + 2 * HOUR)).unwrap();
    }
    clock.set(began + 2 * HOUR + 1, [&a, &b]);
    let next = |event| match event {
        PoolEvent::LinkUp(link) => Some(Ok(link)),
        PoolEvent::LinkDown { reason, .. } => Some(Err(reason)),
        _ => None,
    };
    for node in [&mut a, &mut b] {
        let successor = node.event("successor", next).await.expect("no moment without a control link");
        assert_ne!(successor.id(), control.id());
    }
    tokio::time::timeout(TIMEOUT, data.winding_down()).await.unwrap();
    let renewed = a.data(&b).await;
    assert_ne!(renewed.link().id(), data.id());
    assert_eq!(echo(renewed.link(), b"well?").await, b"well?");
    // A stream that was opened before is finished on the old link, which ends only then.
    assert!(!data.is_dead());
    tokio::io::AsyncWriteExt::write_all(&mut in_flight.send, b"late").await.unwrap();
    in_flight.send.finish();
    let mut answer = Vec::new();
    tokio::io::AsyncReadExt::read_to_end(&mut in_flight.recv, &mut answer).await.unwrap();
    assert_eq!(answer, b"late");
    drop(in_flight);
    let ended = tokio::time::timeout(TIMEOUT, data.closed()).await.unwrap();
    assert_eq!(code_of(&ended), CloseCode::EXPIRED);
}

fn code_of(error: &ConnectionError) -> CloseCode {
    match error {
        ConnectionError::ClosedHere { code } | ConnectionError::ClosedByPeer { code } => *code,
        other => panic!("{other}"),
    }
}

/// A node that does not renew its certificate loses its links an hour after it has expired, and cannot connect again.
#[tokio::test]
async fn nobody_stays_for_longer_than_the_grace() {
    let (authority, clock) = (authority("prod"), Clock::new());
    let (began, [mut a, mut b]) =
        (clock.now(), ["a", "b"].map(|name| clock.node(&for_an_hour(&authority, name, clock.now()))));
    let [control, data] = linked(&mut a, &mut b).await;
    a.pool.reload(&for_an_hour(&authority, "a", began + HOUR)).unwrap();
    clock.set(began + 2 * HOUR - 1, [&a, &b]);
    assert_eq!(echo(&data, b"well?").await, b"well?");
    clock.set(began + 2 * HOUR, [&a, &b]);
    for link in [control, data] {
        tokio::time::timeout(TIMEOUT, link.closed()).await.expect("it ends");
    }
    let Err(PoolError::Dial { source, .. }) = a.pool.get_or_create(&b.name, b.addr).await else { panic!("b is out") };
    assert!(source.chain().contains(&format!("the peer's certificate {}", CertificateFault::Expired)), "{source}");
    assert!(a.pool.is_empty(LinkClass::Control) && a.pool.is_empty(LinkClass::Data));
}

/// When an authority is no longer trusted, the links of its members end. Members with a certificate of the next
/// authority can connect again.
#[tokio::test]
async fn an_authority_that_is_dropped_takes_its_links_along() {
    let (former, next, clock) = (authority("prod"), authority("prod"), Clock::new());
    let now = clock.now();
    let [mut a, mut b, mut c] =
        ["a", "b", "c"].map(|name| clock.node(&for_an_hour(&former, name, now).trusting(next.certificate().clone())));
    let [_, to_b] = linked(&mut a, &mut b).await;
    let [_, to_c] = linked(&mut a, &mut c).await;
    // b has a certificate of the next authority, and c has not. Then a trusts only the next one.
    b.pool.reload(&for_an_hour(&next, "b", now).trusting(former.certificate().clone())).unwrap();
    assert!(!to_b.is_winding_down() && !to_c.is_winding_down());
    a.pool.reload(&for_an_hour(&next, "a", now)).unwrap();
    for link in [to_b, to_c] {
        let ended = tokio::time::timeout(TIMEOUT, link.closed()).await.expect("it ends");
        assert_eq!(code_of(&ended), CloseCode::EXPIRED);
    }
    assert_eq!(echo(a.data(&b).await.link(), b"well?").await, b"well?");
    assert!(a.pool.get_or_create(&c.name, c.addr).await.is_err());
}

/// An authority's revocation list ends existing links at once.
#[tokio::test]
async fn a_peer_on_a_revocation_list_is_disconnected_at_once() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    let [mut a, mut stolen] = ["a", "stolen"].map(|name| {
        files.member(name, "root", "ec:P-256", &format!("URI:cluster://prod/{name}"));
        let [certificate, key] = ["crt", "key"].map(|kind| files.read(&format!("{name}.{kind}")));
        Node::fresh(&Credentials::from_pem(&certificate, &key, &files.read("root.crt"), Naming::uris()).unwrap())
    });
    let links = linked(&mut a, &mut stolen).await;
    a.pool.revoke(Revocations::none().with_lists(&files.revocation_list("root", &["stolen"])).unwrap());
    for link in links {
        let ended = tokio::time::timeout(TIMEOUT, link.closed()).await.expect("it ends");
        assert_eq!(code_of(&ended), CloseCode::REVOKED);
    }
    until("no link is left", || a.pool.is_empty(LinkClass::Control) && a.pool.is_empty(LinkClass::Data)).await;
}

/// A trusted authority may itself have expired, and its certificate may be in every member's file: links must not be
/// renewed again and again because of that.
#[tokio::test]
async fn an_authority_that_is_over_and_trusted_ends_no_link() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.key("between", "ec:P-256");
    files.certificate("between", "root", "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign", 1);
    let clock = Clock::new();
    // Two days later, when the members' certificates are still valid.
    clock.0.store(unix_s() + 2 * 24 * HOUR, Ordering::Relaxed);
    let [mut a, mut b] = ["a", "b"].map(|name| {
        files.member(name, "between", "ec:P-256", &format!("URI:cluster://prod/{name}"));
        let chain = files.joined(&[&format!("{name}.crt"), "between.crt"]);
        let (key, trusted) = (files.read(&format!("{name}.key")), files.read("between.crt"));
        clock.node(&Credentials::from_pem(&chain, &key, &trusted, Naming::uris()).unwrap())
    });
    let [control, data] = linked(&mut a, &mut b).await;
    clock.set(clock.now() + 3 * HOUR, [&a, &b]);
    assert_eq!(echo(&data, b"well?").await, b"well?");
    clock.set(clock.now() + 3 * HOUR, [&a, &b]);
    assert_eq!(echo(&data, b"well?").await, b"well?");
    assert!(!data.is_winding_down() && !control.is_dead());
}

/// A peer may present other certificates beside its valid one. They neither extend the life of its link nor affect
/// anyone else.
#[tokio::test]
async fn certificates_that_are_on_no_way_up_change_nothing() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    // It has the authority's name, and is valid for longer than the members' certificates.
    files.key("stray", "ec:P-256");
    let both = ["a", "b"].map(|name| {
        files.key(name, "ec:P-256");
        files.certificate(name, "root", &format!("subjectAltName=URI:cluster://prod/{name}\n{BOTH_USAGES}"), 1);
        files.certificate_for("/CN=root", "stray", "root", "basicConstraints=critical,CA:TRUE", 300);
        let chain = files.joined(&[&format!("{name}.crt"), "stray.crt"]);
        let key = files.read(&format!("{name}.key"));
        Credentials::from_pem(&chain, &key, &files.read("root.crt"), Naming::uris()).unwrap()
    });
    // The clock starts when all of them are valid.
    let clock = Clock::new();
    let [mut a, mut b] = both.map(|credentials| clock.node(&credentials));
    let links = linked(&mut a, &mut b).await;
    clock.set(clock.now() + 25 * HOUR + 60, [&a, &b]);
    for link in links {
        tokio::time::timeout(TIMEOUT, link.closed()).await.expect("it ends a day and an hour later");
    }
}

const DAY: u64 = 24 * HOUR;

async fn self_issued(token: &Token, name: &str, now: u64) -> Credentials {
    TokenSource::new(token.clone()).holder(Role::Node(name.parse().unwrap())).credentials(now).await.unwrap()
}

/// Two nodes and their data link, on which a stream has been open for ten days. `a` has the token; so has `b`, unless
/// it is given credentials.
async fn after_ten_days(clock: &Clock, token: &Token, issued: Option<Credentials>) -> ([Node; 2], Link) {
    let of_b = async |now| issued.clone().unwrap_or(self_issued(token, "b", now).await);
    let mut a = clock.node(&self_issued(token, "a", clock.now()).await);
    let mut b = clock.node(&of_b(clock.now()).await);
    let [control, data] = linked(&mut a, &mut b).await;
    let stream = data.open_bi().await.unwrap();
    let later = clock.now() + 10 * DAY;
    a.pool.reload(&self_issued(token, "a", later).await).unwrap();
    b.pool.reload(&of_b(later).await).unwrap();
    clock.set(later, [&a, &b]);
    // The control link is renewed, which also shows that the links have been checked.
    assert_ne!(a.link_up().await.id(), control.id());
    assert_eq!(echo_on(stream, b"still here").await, b"still here");
    assert!(!data.is_winding_down(), "its streams would be cut in a minute");
    ([a, b], data)
}

async fn end_of(link: &Link) -> CloseCode {
    code_of(&tokio::time::timeout(TIMEOUT, link.closed()).await.expect("it ends"))
}

#[tokio::test]
async fn a_link_between_holders_of_a_token_lasts_until_the_token_is_withdrawn() {
    let clock = Clock::new();
    let ([a, _b], data) = after_ten_days(&clock, &Token::generate().unwrap(), None).await;
    a.pool.reload(&self_issued(&Token::generate().unwrap(), "a", clock.now()).await).unwrap();
    assert_eq!(end_of(&data).await, CloseCode::EXPIRED);
}

#[tokio::test]
async fn a_link_between_holders_of_a_token_lasts_until_one_is_revoked() {
    let ([a, _b], data) = after_ten_days(&Clock::new(), &Token::generate().unwrap(), None).await;
    a.pool.revoke("b".parse::<Revocations>().unwrap());
    assert_eq!(end_of(&data).await, CloseCode::REVOKED);
}

#[tokio::test]
async fn a_link_with_a_certificate_that_was_issued_from_a_token_lasts_as_long_as_that() {
    let clock = Clock::new();
    let token = Token::generate().unwrap();
    let validity = Validity::days(clock.now(), 30);
    let issued = token.authority(&"default".parse().unwrap()).unwrap().issue(&"b".parse().unwrap(), validity).unwrap();
    let ([a, _b], data) = after_ten_days(&clock, &token, Some(issued)).await;
    // Only `a` looks: it must not rely on `b` to leave.
    clock.set(validity.until_unix_s + HOUR, [&a, &a]);
    tokio::time::timeout(TIMEOUT / 2, data.winding_down()).await.expect("a ends it");
    assert_eq!(end_of(&data).await, CloseCode::EXPIRED);
}

/// Another authority may sign any subject that it is asked for, and name an intermediate one like a token.
#[tokio::test]
async fn only_a_token_can_certify_its_holders() {
    let named = |name: &str, is_ca| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = is_ca;
        params
    };
    let signer = |name| named(name, IsCa::Ca(BasicConstraints::Unconstrained));
    let root = CertifiedIssuer::self_signed(signer("root"), KeyPair::generate().unwrap()).unwrap();
    let between = CertifiedIssuer::signed_by(signer("token 3dea751f"), KeyPair::generate().unwrap(), &root).unwrap();
    for issuer in [&between, &root] {
        let clock = Clock::new();
        let [mut a, mut b] = ["a", "b"].map(|name| {
            let mut params = named(name, IsCa::NoCa);
            params.distinguished_name.push(DnType::OrganizationalUnitName, "token holder");
            params.subject_alt_names = vec![SanType::URI(format!("cluster://prod/{name}").try_into().unwrap())];
            params.not_after = time::OffsetDateTime::UNIX_EPOCH + Duration::from_secs(clock.now() + HOUR);
            let key = KeyPair::generate().unwrap();
            let chain = vec![params.signed_by(&key, issuer).unwrap().der().clone(), between.der().clone()];
            let key = key.serialize_der().try_into().unwrap();
            clock.node(&Credentials::from_der(chain, key, vec![root.der().clone()], Naming::uris()).unwrap())
        });
        let [_, data] = linked(&mut a, &mut b).await;
        clock.set(clock.now() + DAY, [&a, &b]);
        assert_eq!(end_of(&data).await, CloseCode::EXPIRED);
    }
}
