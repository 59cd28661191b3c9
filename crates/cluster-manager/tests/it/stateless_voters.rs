//! A node without a state file could repeat fencing tokens after a restart, so it votes only in the profile `local`.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Cluster, ClusterBuilder, ClusterConfig, Profile, Roster, StartError};
use cluster_pool::Authority;
use cluster_testkit::TestNet;
use cluster_testkit::memory::MemoryNet;
use cluster_testkit::mocks::MockResolver;
use tokio::time::{sleep, timeout};

use crate::mocked_manager::{authority, credentials, host};

const S: Duration = Duration::from_secs(1);

/// Starts nodes that the testkit does not know of.
struct Site(MemoryNet, Authority);

impl Site {
    fn new() -> Self {
        Self(MemoryNet::new(), authority())
    }

    fn start(
        &self,
        name: &str,
        profile: Profile,
        build: impl FnOnce(ClusterBuilder) -> ClusterBuilder,
    ) -> Result<Cluster, StartError> {
        let credentials = credentials(&self.1, name);
        let transport = Arc::new(self.0.transport(&credentials));
        build(Cluster::builder(credentials, profile)).start_on(host(transport, MockResolver::new()))
    }
}

fn roster(names: &str) -> Roster {
    names.parse().unwrap()
}

fn given(names: &str) -> impl FnOnce(ClusterBuilder) -> ClusterBuilder {
    move |node| node.configure(|config| config.roster = Some(roster(names)))
}

fn says_what_to_add(error: impl ToString) {
    let text = error.to_string();
    assert!(text.contains("`--state`") && text.contains("`ClusterBuilder::state`"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_voter_without_a_state_file_starts_only_in_the_local_profile_and_the_testkit() {
    let site = Site::new();
    let in_file = |profile| move |node| given("a,b")(node).apply_toml(&format!("profile = '{profile}'")).unwrap();
    says_what_to_add(site.start("a", Profile::Lan, given("a,b")).unwrap_err());
    says_what_to_add(site.start("a", Profile::Wan, given("a")).unwrap_err());
    says_what_to_add(site.start("a", Profile::Local, in_file("lan")).unwrap_err());

    site.start("a", Profile::Local, given("a,b")).unwrap();
    site.start("b", Profile::Lan, in_file("local")).unwrap();
    site.start("no-voter", Profile::Lan, given("a,b")).unwrap();
    TestNet::new().start("a", in_file("wan")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_running_node_without_a_state_file_cannot_make_itself_a_voter() {
    let a = Site::new().start("a", Profile::Lan, |node| node).unwrap();
    says_what_to_add(timeout(60 * S, a.lead("job", &roster("a"), |_| async {})).await.unwrap().unwrap_err());
    says_what_to_add(timeout(60 * S, a.recover_roster(roster("a"), &[], None)).await.unwrap().unwrap_err());
    says_what_to_add(a.set_roster(roster("a,b")).unwrap_err());
    assert_eq!(a.roster(), None);
    a.set_roster(roster("b")).unwrap();
}

/// A node that has no roster of its own agrees to any.
#[tokio::test(start_paused = true)]
async fn a_node_without_a_state_file_that_the_voters_add_does_not_vote_and_says_why() {
    let site = Site::new();
    let as_slow = |node| given("a,c")(node).configure(|config| config.swim = ClusterConfig::new(Profile::Lan).swim);
    let voters = ["a", "c"].map(|name| site.start(name, Profile::Local, as_slow).unwrap());
    let b = site.start("b", Profile::Lan, |node| node).unwrap();
    for node in [&b, &voters[1]] {
        node.join([voters[0].local_addr()]).await.unwrap();
    }
    let change_to = async |names| {
        for voter in &voters {
            voter.set_roster(roster(names)).unwrap();
        }
        sleep(60 * S).await;
        assert_eq!(b.try_hold("job", |_| async { "done" }).await, Ok("done"), "with {names}");
        let quorum = voters[0].health().await.quorum.unwrap();
        assert_eq!((quorum.in_force, &quorum.answering[..]), (Some(roster(names)), roster("a,c").voters()));
        b.health().await
    };
    change_to("a,c").await;
    says_what_to_add(change_to("a,b,c").await);
    let health = change_to("a,c").await;
    assert!(health.is_ready() && health.problems().is_empty(), "{health}");
}

#[tokio::test(start_paused = true)]
async fn the_voters_keep_their_roster_if_no_majority_of_the_next_could_vote() {
    for next in ["a,b,d", "a,b,c,d", "b,d"] {
        let site = Site::new();
        let as_slow = |node| given("a,c")(node).configure(|config| config.swim = ClusterConfig::new(Profile::Lan).swim);
        let voters = ["a", "c"].map(|name| site.start(name, Profile::Local, as_slow).unwrap());
        let [b, d] = ["b", "d"].map(|name| site.start(name, Profile::Lan, |node| node).unwrap());
        for node in [&b, &d, &voters[1]] {
            node.join([voters[0].local_addr()]).await.unwrap();
        }
        let give = async |names| {
            for voter in &voters {
                voter.set_roster(roster(names)).unwrap();
            }
            sleep(60 * S).await;
            voters[0].health().await
        };
        give("a,c").await;
        let health = give(next).await;
        assert_eq!(health.quorum.as_ref().unwrap().in_force, Some(roster("a,c")), "with {next}");
        assert!(health.to_string().contains("with state files"), "{health}");
        assert_eq!(timeout(60 * S, b.try_hold("job", |_| async { "done" })).await, Ok(Ok("done")), "with {next}");
        let health = give("a,c").await;
        assert!(health.is_ready() && health.problems().is_empty(), "{health}");
    }
}
