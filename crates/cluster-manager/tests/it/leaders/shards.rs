//! The leases of shards: fast failover, and which term follows which.

use std::sync::{Arc, OnceLock};

use cluster_manager::Term;
use cluster_manager::internal::ClusterInternals;
use outside_tools::first_of;
use tokio::sync::oneshot;

use super::operations::three_vote;
use super::{MS, Office, P, S};

/// A call of `hold`, which ends when this is dropped.
struct Holder {
    term: Arc<OnceLock<Term>>,
    _release: oneshot::Sender<()>,
}

fn hold(office: &mut Office, i: usize, group: &str, fast_failover: bool) -> Holder {
    let host = office.world.cluster(i).shard_host(group).unwrap();
    host.set_fast_failover(fast_failover);
    let (release, released) = oneshot::channel();
    let term = Arc::new(OnceLock::new());
    let holder = Holder { term: Arc::clone(&term), _release: release };
    office.world.spawn_on(i, async move {
        let job = |begun| {
            term.set(begun).unwrap();
            std::future::pending::<()>()
        };
        tokio::select! {
            biased;
            _ = released => {}
            _ = host.hold(1, 0, job) => {}
        }
    });
    holder
}

#[test]
fn a_shard_with_fast_failover_passes_on_at_once_and_the_other_names_of_its_node_do_not() {
    // A voter, and a member of a cluster in which not all are neighbours.
    for (nodes, owner) in first_of(1, [(5, 0), (30, 17)]) {
        let mut office = Office::with(nodes, three_vote);
        let first = [("fast", true), ("slow", false)].map(|(group, fast)| hold(&mut office, owner, group, fast));
        office.campaign(owner, None);
        office.watch(2 * P);
        assert!(first.iter().all(|holder| holder.term.get().is_some()));
        office.world.crash(owner);
        office.world.run_for(150 * MS);
        let [fast, slow] = ["fast", "slow"].map(|group| hold(&mut office, 4, group, true));
        office.campaign(4, None);
        office.world.run_for(150 * MS);
        assert!(fast.term.get().is_some(), "{nodes} nodes");
        office.watch(P - 2 * S);
        assert!(slow.term.get().is_none() && office.terms() == 1);
        office.watch(3 * S);
        assert!(slow.term.get().is_some() && office.terms() == 2);
    }
}

#[test]
fn a_caller_does_not_inherit_the_choice_of_one_that_waited_before_it() {
    for is_fast in [false, true] {
        let mut office = Office::with(5, three_vote);
        let first = hold(&mut office, 3, "g", false);
        office.watch(2 * P);
        let impatient = hold(&mut office, 4, "g", !is_fast);
        office.watch(S);
        let second = hold(&mut office, 4, "g", is_fast);
        office.watch(S);
        drop((impatient, first));
        office.watch(S);
        assert!(second.term.get().is_some());
        let third = hold(&mut office, 3, "g", false);
        office.world.crash(4);
        office.watch(S);
        assert_eq!(third.term.get().is_some(), is_fast);
    }
}

#[test]
fn a_sole_shard_directly_follows_its_last_term_through_a_rolling_restart() {
    let mut office = Office::with(5, three_vote);
    let mut holder = hold(&mut office, 3, "g", false);
    office.watch(2 * P);
    for (voter, successor) in [(0, 4), (1, 4), (2, 2)] {
        office.world.crash(voter);
        office.world.start(voter, &[3]);
        office.watch(P + S);
        let token = holder.term.get().unwrap().token();
        drop(holder);
        office.watch(S);
        holder = hold(&mut office, successor, "g", false);
        office.watch(S);
        assert!(holder.term.get().unwrap().directly_follows(token), "after voter {voter}");
    }
}
