//! A node that cannot join is told the kind of the reason, and what to do.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::health::ProblemKind;
use cluster_manager::membership::SeedOutcome;
use cluster_manager::types::JoinFailure;
use cluster_manager::{Authority, Cluster, Credentials, Host, JoinError, Profile};
use cluster_pool::Transport;
use cluster_pool::frame::write_frame;
use cluster_pool::identity::{Identity, Revocations, Validity};
use cluster_pool::transport::CloseCode;
use cluster_testkit::memory::{MemoryNet, MemoryTransport};
use outside_tools::wait::{self, ensure};
use tokio::task::JoinSet;

use crate::handle::TIMEOUT;

fn authority(cluster: &str) -> Authority {
    Cluster::local_authority(cluster).expect("an authority")
}

/// Issues credentials for "b" that are valid for an hour, from `from_hours` from now.
fn issue(authority: &Authority, cluster: &str, from_hours: i64) -> Credentials {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let from_unix_s = now.saturating_add_signed(from_hours * 3_600);
    let identity = Identity::node(cluster.parse().expect("a name"), "b".parse().expect("a name"));
    authority.issue_identity(identity, Validity { from_unix_s, until_unix_s: from_unix_s + 3_600 }).expect("issued")
}

#[tokio::test]
async fn join_errors_distinguish_certificate_clock_and_name_problems() {
    let prod = authority("prod");
    let seed = Cluster::local("a", &prod).revoked("b".parse::<Revocations>().expect("a name")).start();
    let friendly = Cluster::local("c", &prod).start();
    let (seed, friendly) = (seed.await.expect("it starts"), friendly.await.expect("it starts"));
    let cases = [
        (
            "expired",
            issue(&prod, "prod", -2),
            &friendly,
            JoinFailure::Certificate,
            "it has expired: issue a new one or, with a token, compare the clocks",
        ),
        ("of tomorrow", issue(&prod, "prod", 2), &friendly, JoinFailure::Clock, "is not valid yet: compare the clocks"),
        ("revoked", issue(&prod, "prod", 0), &seed, JoinFailure::Certificate, "it was revoked"),
        (
            "of another authority",
            issue(&authority("prod"), "prod", 0),
            &friendly,
            JoinFailure::OtherCluster,
            "signed by another authority",
        ),
        (
            "for another cluster",
            issue(&prod, "test", 0),
            &friendly,
            JoinFailure::OtherCluster,
            "the certificate is for cluster prod, this is cluster test",
        ),
    ];
    for (what, credentials, through, kind, words) in cases {
        let b = Cluster::builder(credentials, Profile::Local).start().await.expect("it starts");
        let error = b.join([through.local_addr()]).await.expect_err(what);
        let JoinError::AllFailed { report } = &error else { panic!("{what}: {error}") };
        let [(_, SeedOutcome::Failed(failure))] = &report.seeds[..] else { panic!("{what}: {error}") };
        assert!(failure.failure == kind && failure.reason.contains(words), "{what}: {failure:?}");
    }
    // The name belongs to a live member.
    let rival = Cluster::local("c", &prod).start().await.expect("it starts");
    let error = rival.join([friendly.local_addr()]).await.expect_err("taken");
    assert!(error.to_string().contains("has this node's name"), "{error}");
}

/// The hello of "b" of "prod" as 0.8.0 says it: protocol 1 to 1, the features 0 to 3, and of the flags only 128.
const HELLO_OF_0_8_0: &[u8] =
    b"\x01\x01\x04prod\x01b\x00\x07\x09\x00\x7f\x00\x00\x01\x01\x00\x00\x00\x01\x0f\x00\x00\x80";

/// Greets every dialler with that hello, until the result is dropped.
fn serve_as_0_8_0(transport: MemoryTransport) -> JoinSet<()> {
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut open = Vec::new();
        while let Some(incoming) = transport.accept().await {
            let connection = incoming.handshake.await.expect("a handshake");
            let (mut send, recv) = connection.open_bi().await.expect("a stream");
            write_frame(&mut *send, 1, HELLO_OF_0_8_0).await.expect("it is written");
            open.push((connection, send, recv));
        }
    });
    server
}

fn start_on(transport: Arc<MemoryTransport>, credentials: Credentials) -> Cluster {
    Cluster::builder(credentials, Profile::Lan).start_on(Host::system(transport).expect("a host")).expect("it starts")
}

fn start_a(net: &MemoryNet, prod: &Authority) -> Cluster {
    let identity = Identity::node(prod.cluster().clone(), "a".parse().expect("a name"));
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let credentials = prod.issue_identity(identity, Validity::days(now, 1)).expect("issued");
    start_on(Arc::new(net.transport(&credentials)), credentials)
}

async fn until_health_says(cluster: &Cluster, kind: ProblemKind, words: &str) {
    let look = async || {
        let health = cluster.health().await;
        let problems = health.diagnose();
        ensure(problems.iter().any(|problem| problem.kind == kind && problem.text.contains(words)), health)
    };
    wait::until(TIMEOUT, Duration::from_millis(10), look).await;
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_is_too_old_is_named_in_the_join_error_and_in_health() {
    let (net, prod) = (MemoryNet::new(), authority("prod"));
    let transport = net.transport(&issue(&prod, "prod", 0));
    let seed = transport.local_addr();
    let _old = serve_as_0_8_0(transport);
    let a = start_a(&net, &prod);

    let error = a.join([seed]).await.expect_err("the seed is refused");
    assert!(error.to_string().contains("upgraded to 0.9.0 first"), "{error}");
    let JoinError::AllFailed { report } = &error else { panic!("{error}") };
    let [(_, SeedOutcome::Failed(failure))] = &report.seeds[..] else { panic!("{error}") };
    assert_eq!(failure.failure, JoinFailure::Version);
    until_health_says(&a, ProblemKind::PEER_TOO_OLD, "upgrade b to 0.9.0 first").await;

    tokio::select! {
        biased;
        ended = a.membership().join_retrying([seed]) => panic!("the join has ended: {ended:?}"),
        () = until_health_says(&a, ProblemKind::JOINING, "upgraded to 0.9.0 first") => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_neighbour_that_returns_too_old_is_named_in_health() {
    let (net, prod) = (MemoryNet::new(), authority("prod"));
    let a = start_a(&net, &prod);
    let credentials = issue(&prod, "prod", 0);
    let transport = Arc::new(net.transport(&credentials));
    let b = start_on(Arc::clone(&transport), credentials.clone());
    b.join([a.local_addr()]).await.expect("it joins");
    // As after a kill: "b" does not leave, and its links end.
    transport.close(CloseCode::DONE);
    let _old = serve_as_0_8_0(net.transport_at(b.local_addr(), &credentials));
    until_health_says(&a, ProblemKind::PEER_TOO_OLD, "upgrade b to 0.9.0 first").await;
}
