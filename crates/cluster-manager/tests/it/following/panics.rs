//! The application's code that makes a client's list of hosts panics.

use cluster_manager::pool::client::{AvoidReason, MemberHost};
use cluster_manager::{MemberInfo, Metadata, follow_members};
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use super::rig::{Rig, S, in_use, reason};

/// Panics at a member whose weight is no number.
fn has_weight(member: &MemberInfo) -> bool {
    member.metadata.value("weight").unwrap_or("1").parse::<u8>().unwrap() > 0
}

#[tokio::test(start_paused = true)]
async fn a_member_at_which_the_filter_panics_is_left_out() {
    let mut rig = Rig::of("ab").await;
    rig.join("c", |node| node.metadata([("weight", "heavy")])).await;
    let client = rig.client().await;
    follow_members(&client, has_weight).await.unwrap();
    assert_eq!(in_use(&client).await, "ab");
    for (node, weight, used) in [("b", "light", "a"), ("c", "2", "ac"), ("b", "1", "abc")] {
        rig.nodes[node].set_metadata(Metadata::new([("weight", weight)]).unwrap()).await;
        sleep(2 * S).await;
        assert_eq!(in_use(&client).await, used);
    }
}

#[tokio::test(start_paused = true)]
async fn no_host_serves_if_the_filter_always_panics() {
    let rig = Rig::of("ab").await;
    let client = rig.client().await;
    follow_members(&client, |_| panic!("a bug in the filter")).await.unwrap();
    assert!(matches!(
        client.get_connection().await,
        Err(cluster_manager::pool::client::ClientError::NoneListed { .. })
    ));
    assert_eq!(reason(&client, "a"), Some(AvoidReason::Unlisted));
}

#[tokio::test(start_paused = true)]
async fn the_last_list_stays_if_a_stream_of_hosts_panics() {
    let rig = Rig::of("ab").await;
    let client = rig.client().await;
    let list =
        Vec::from_iter(rig.nodes["a"].members().into_iter().map(|it| MemberHost::new(it.node, it.life, it.addr)));
    client.follow_hosts(|_| stream::iter([Some(list), None]).map(Option::unwrap)).unwrap();
    sleep(S).await;
    assert_eq!(in_use(&client).await, "ab");
}
