//! Joins through seeds of which some are dead.

use std::net::SocketAddr;
use std::time::Instant;

use cluster_manager::membership::SeedOutcome;
use cluster_manager::{Cluster, JoinError, JoinSeed};
use outside_tools::stage::{TIMEOUT, checked};

use super::{authority, free_port, start};

/// A list with 130 silent seeds before the live one takes less time than one of them needs to fail: none has been given
/// up when the live one is found.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_long_list_of_the_dead_hides_nobody() {
    let authority = authority();
    let (a, b) = (start("a", &authority, None).await, start("b", &authority, None).await);
    let dead = (1..=130).map(|n| SocketAddr::from(([127, 0, 9, n], 9)));
    let seeds: Vec<JoinSeed> = dead.chain([b.local_addr()]).map(JoinSeed::Addr).collect();
    let began = Instant::now();
    let report = a.join(seeds).await.expect("one of them is there");
    let took = began.elapsed();
    assert_eq!(report.joined(), 1);
    let given_up = report.seeds.iter().filter(|(_, outcome)| matches!(outcome, SeedOutcome::Failed(_))).count();
    assert_eq!(given_up, 0, "after {took:?}");
    for node in [a, b] {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
    checked(2, &format!("130 silent seeds and one that answers: joined after {:.1} s", took.as_secs_f64()));
}

/// A join that begins during another one includes the seeds of that one. Both callers are told the result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_join_takes_the_seeds_of_the_one_before_along() {
    let authority = authority();
    let (a, b) = (start("a", &authority, None).await, start("b", &authority, None).await);
    let nowhere = free_port();
    let place = free_port();
    let (first, second) = (a.membership().join_retrying([JoinSeed::Addr(place)]), a.join([JoinSeed::Addr(nowhere)]));
    let later = async {
        let second = second.await;
        assert!(matches!(second, Err(JoinError::AllFailed { .. })), "its own round is over: {second:?}");
        Cluster::local("c", &authority).bind(place).start().await.expect("it starts")
    };
    let (first, c) = tokio::join!(first, later);
    assert_eq!(first.expect("in the end").joined(), 1);
    for node in [a, b, c] {
        node.shutdown(TIMEOUT).await;
    }
}
