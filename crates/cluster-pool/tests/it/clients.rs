//! Clients, which have an ALPN protocol of their own; certificates that change at run time, and revoked certificates.

use std::time::Duration;

use cluster_identity::{Identity, ReloadError, Revocations};
use cluster_pool::identity::Validity;
use cluster_pool::pool::PoolError;
use cluster_pool::{Authority, Credentials, PoolConfig, QuicConfig, QuicTransport, Role, Transport};
use cluster_transport::LinkClass;

use crate::node::{Node, TIMEOUT, authority, credentials, echo, unix_s, until};

pub(crate) fn client(authority: &Authority, name: &str) -> Credentials {
    let identity = Identity { role: Role::Client(name.parse().unwrap()), cluster: authority.cluster().clone() };
    authority.issue_identity(identity, Validity::days(unix_s(), 1)).unwrap()
}

#[tokio::test]
async fn a_client_is_admitted_as_a_client_and_is_no_peer() {
    let prod = authority("prod");
    let member = Node::fresh(&credentials(&prod, "member"));
    // The client has the name of the member itself, and two of its processes share a certificate.
    let of_client = client(&prod, "member");
    let clients = [Node::fresh(&of_client), Node::fresh(&of_client)];
    for client in &clients {
        let lease = client.pool.get_or_create_at(member.addr).await.unwrap();
        assert_eq!((lease.node(), lease.remote().client), (&member.name, false));
        assert_eq!(echo(&lease, b"well?").await, b"well?");
    }
    assert_eq!(member.data_links(), 0, "no slot of a member is theirs");
    assert_eq!(member.pool.open_links(LinkClass::Data), 2);
    for client in &clients {
        assert_eq!(client.data_links(), 1, "by address and by name it is one link");
        client.pool.close(TIMEOUT).await;
    }
    until("their places are free", || member.pool.open_links(LinkClass::Data) == 0).await;
}

#[tokio::test]
async fn nobody_dials_a_client() {
    let prod = authority("prod");
    let (member, client) = (Node::fresh(&credentials(&prod, "member")), Node::fresh(&client(&prod, "app")));
    let refused = member.pool.get_or_create_at(client.addr).await.unwrap_err();
    let PoolError::DialAt { source, .. } = &refused else { panic!("{refused}") };
    let told = source.chain();
    assert!(told.ends_with("(cluster://prod/client/app is a client's identity, and only members answer)"), "{told}");
}

#[tokio::test]
async fn a_client_has_no_more_connections_than_clients_may_have() {
    let prod = authority("prod");
    let mut config = PoolConfig::default();
    config.max_per_client = 2;
    let member = Node::with(&credentials(&prod, "member"), config);
    let app = client(&prod, "app");
    let mut held = Vec::new();
    for n in 0..3 {
        let process = Node::fresh(&app);
        match process.pool.get_or_create_at(member.addr).await {
            Ok(lease) => held.push((lease, process)),
            Err(PoolError::DialAt { source, .. }) => {
                let reason = "the peer has reached its connection limit `[pool] max_per_client`, which counts all \
                              processes with this certificate";
                assert_eq!((n, source.to_string()), (2, reason.into()));
            }
            Err(other) => panic!("{other}"),
        }
    }
    assert_eq!(held.len(), 2);
    let other = Node::fresh(&client(&prod, "other"));
    assert!(other.pool.get_or_create_at(member.addr).await.is_ok(), "another client has its own");
}

/// By address or by name, from many callers at once: one dial, one link, one place.
#[tokio::test]
async fn dials_by_address_and_by_name_share_one_link() {
    let prod = authority("prod");
    let (a, b) = (
        Node::with(&credentials(&prod, "a"), {
            let mut config = PoolConfig::new().with_max_total(1);
            config.dial_timeout = Duration::from_millis(500);
            config
        }),
        Node::fresh(&credentials(&prod, "b")),
    );
    let (first, second) = tokio::join!(a.pool.get_or_create_at(b.addr), a.pool.get_or_create_at(b.addr));
    let (first, second) = (first.unwrap(), second.unwrap());
    assert_eq!(first.id(), second.id());
    assert_eq!(a.data(&b).await.id(), first.id());
    assert_eq!(a.pool.stats().total.dials, 1);
    let full = a.pool.get_or_create_at("127.0.0.1:9".parse().unwrap()).await.unwrap_err();
    assert!(matches!(full, PoolError::PoolFull { current: 1, max: 1 }), "{full}");
    // The pool remembers which node is there. Once the link is gone, it dials the address again.
    first.close(cluster_transport::CloseCode::DONE);
    drop((first, second));
    let again = a.pool.get_or_create_at(b.addr).await.unwrap();
    assert_eq!(echo(&again, b"again?").await, b"again?");
    drop(again);
    b.pool.close(TIMEOUT).await;
    until("the end is noticed", || a.data_links() == 0).await;
    let gone = a.pool.get_or_create_at(b.addr).await.unwrap_err();
    assert!(matches!(gone, PoolError::DialAt { .. }), "an address where nobody is takes no place: {gone}");
}

fn transport(credentials: &Credentials) -> QuicTransport {
    QuicTransport::bind("127.0.0.1:0".parse().unwrap(), QuicConfig::default(), credentials).unwrap()
}

/// A node renews its certificate under a new authority, which the others already trust as well. Existing connections
/// stay.
#[tokio::test]
async fn certificates_and_authorities_are_replaced_without_a_restart() {
    let (old, new) = (authority("prod"), authority("prod"));
    let [of_a, of_b] = ["a", "b"].map(|name| credentials(&old, name));
    let (a, b) = (Node::fresh(&of_a), Node::fresh(&of_b));
    let before = a.data(&b).await;
    let shown = before.remote_fingerprint();
    // First all nodes trust both authorities, then one presents its new certificate.
    a.pool.reload(&of_a.clone().trusting(new.certificate().clone())).unwrap();
    let renewed = credentials(&new, "b").trusting(old.certificate().clone());
    b.pool.reload(&renewed).unwrap();
    assert_eq!(echo(&before, b"still?").await, b"still?");
    drop(before);
    a.pool.lease(&b.name).unwrap().close(cluster_transport::CloseCode::DONE);
    let after = a.data(&b).await;
    assert_eq!(after.remote_fingerprint(), renewed.fingerprint());
    assert_ne!(shown, renewed.fingerprint());
    assert_eq!(echo(&after, b"well?").await, b"well?");
    // The dialling side presents it, too.
    drop(after);
    a.pool.lease(&b.name).unwrap().close(cluster_transport::CloseCode::DONE);
    until("both have seen its end", || a.data_links() + b.data_links() == 0).await;
    drop(b.data(&a).await);
    until("it has come in", || a.data_links() == 1).await;
    assert_eq!(a.pool.lease(&b.name).unwrap().remote_fingerprint(), renewed.fingerprint());
}

#[tokio::test]
async fn reload_rejects_credentials_of_another_identity_and_keeps_the_old_ones() {
    let prod = authority("prod");
    let of_a = credentials(&prod, "a");
    let transport = transport(&of_a);
    let error = transport.reload(&credentials(&prod, "b")).unwrap_err();
    assert!(matches!(error, ReloadError::OtherIdentity { .. }));
    assert_eq!(
        error.to_string(),
        "the new certificate is for cluster://prod/b, this process is cluster://prod/a: the previous one stays in use"
    );
    assert!(transport.reload(&credentials(&authority("test"), "a")).is_err(), "another cluster's");
    assert!(transport.reload(&credentials(&prod, "a")).is_ok());
}

#[tokio::test]
async fn a_revoked_peer_is_disconnected_at_once_and_cannot_reconnect() {
    let prod = authority("prod");
    let [of_a, of_b] = ["a", "b"].map(|name| credentials(&prod, name));
    let (mut a, mut b) = (Node::fresh(&of_a), Node::fresh(&of_b));
    a.dial(&b);
    a.link_up().await;
    let data = a.data(&b).await;
    let private = {
        let c = Node::with(&credentials(&prod, "c"), PoolConfig::new().with_max_per_peer(2));
        (a.pool.open_new(&c.name, c.addr).await.unwrap(), c)
    };
    let app = Node::fresh(&client(&prod, "app"));
    let of_app = app.pool.get_or_create_at(a.addr).await.unwrap();

    let revoked: Revocations = "b\nc\nclient/app".parse().unwrap();
    assert_eq!(a.pool.revoke(revoked), 4, "control, data, private, and the client's");
    assert!(
        a.pool.current(LinkClass::Data, &b.name).is_none() && a.pool.current(LinkClass::Control, &b.name).is_none()
    );
    for link in [data.link(), private.0.link(), of_app.link()] {
        let ended = tokio::time::timeout(TIMEOUT, link.closed()).await.unwrap().to_string();
        assert!(ended.ends_with("certificate revoked"), "{ended}");
    }
    // Neither side can dial the other.
    let dialling = a.pool.get_or_create(&b.name, b.addr).await.unwrap_err();
    let PoolError::Dial { source, .. } = dialling else { panic!("{dialling}") };
    assert!(source.chain().contains("was revoked"), "{}", source.chain());
    b.dial(&a);
    let told = b.dialled().await.unwrap_err();
    assert!(told.contains("the peer refused this node's certificate: it was revoked"), "{told}");
    // If only one certificate is revoked, its holder can return with another.
    let one = Revocations::none().with_certificate(of_b.fingerprint());
    a.pool.revoke(one);
    assert!(a.pool.get_or_create(&b.name, b.addr).await.is_err());
    b.pool.reload(&credentials(&prod, "b")).unwrap();
    assert_eq!(echo(&a.data(&b).await.clone(), b"new?").await, b"new?");
}

/// A client and a member of different clusters dial each other.
#[tokio::test]
async fn a_client_and_a_member_of_other_clusters_refuse_each_other() {
    let member = Node::fresh(&credentials(&authority("prod"), "member"));
    let stranger = Node::fresh(&client(&authority("prod"), "app"));
    let told = stranger.pool.get_or_create_at(member.addr).await.unwrap_err();
    let PoolError::DialAt { source, .. } = &told else { panic!("{told}") };
    assert!(source.chain().contains("was signed by another authority"), "{}", source.chain());
}
