//! A node that cannot join is told the kind of the reason, and what to do.

use std::time::UNIX_EPOCH;

use cluster_manager::types::JoinFailure;
use cluster_manager::{Authority, Cluster, Credentials, JoinError, Profile, SeedOutcome};
use cluster_pool::identity::Validity;
use cluster_pool::{Identity, Revocations};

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
