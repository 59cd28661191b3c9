//! The list in the simulated world: a member is cut off, loses its snapshot, and catches up; then the leader dies.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::{Nemesis, SimNode, Simulation};
use raft_rs::{Failure, State};
use tokio::sync::{mpsc, watch};

const S: Duration = Duration::from_secs(1);

/// Set when the nemesis has seen all that it waits for. Nothing is proposed after that.
#[derive(Default)]
struct Done(AtomicBool);

async fn replica(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    let ((propose, proposals), (state, observed)) = (mpsc::channel(1), watch::channel(State::default()));
    node.expose(observed);
    let (proposer, voters) = (node.clone(), node.names());
    node.spawn(async move {
        for number in 0..=u32::MAX {
            proposer.sleep(S / 5).await;
            if !proposer.shared::<Done>().0.load(Ordering::Relaxed) {
                let _ended = propose.send(format!("{number} of {}", proposer.name())).await;
            }
        }
    });
    raft_rs::run(&cluster, &voters, proposals, &state).await
}

fn state(node: &SimNode) -> State {
    node.exposed::<watch::Receiver<State>>().map(|state| state.borrow().clone()).unwrap_or_default()
}

async fn until(nemesis: &Nemesis, what: &str, holds: impl Fn() -> bool) -> Result<(), Failure> {
    let ends = nemesis.now() + 15 * S;
    while !holds() {
        if nemesis.now() > ends {
            return Err(format!("never: {what}").into());
        }
        nemesis.sleep(S / 200).await;
    }
    Ok(())
}

async fn torment(nemesis: Nemesis) -> Result<(), Failure> {
    let nodes = nemesis.nodes();
    until(&nemesis, "all follow", || nodes.iter().any(|node| state(node).streams_to.len() == 2)).await?;
    let leader = nodes.iter().find(|node| state(node).leads).ok_or("nobody leads")?;
    let late = &nodes[(leader.index() + 1) % 3];
    let len = |node| state(node).items.len();

    nemesis.isolate(late.index()).await?;
    until(&nemesis, "it is reported unreachable", || !state(leader).streams_to.contains(late.name())).await?;
    until(&nemesis, "the log has moved on", || len(leader) > len(late) + 40).await?;
    nemesis.heal().await?;
    until(&nemesis, "a snapshot is sent", || state(leader).snapshots_to.contains(late.name())).await?;
    nemesis.isolate(late.index()).await?;
    until(&nemesis, "it is reported lost", || state(leader).snapshots_to.is_empty()).await?;
    nemesis.heal().await?;
    let missed = len(leader);
    until(&nemesis, "it catches up", || len(late) > missed).await?;

    let before = len(leader);
    nemesis.crash(leader.index()).await?;
    until(&nemesis, "the two others go on", || len(late) > before + 10).await?;
    nemesis.shared::<Done>().0.store(true, Ordering::Relaxed);
    let other = &nodes[(leader.index() + 2) % 3];
    until(&nemesis, "they have the same list", || state(late).items == state(other).items).await
}

#[test]
fn the_list_is_the_same_everywhere_after_a_lost_snapshot_and_a_dead_leader() {
    let is_one_list = |nodes: &[SimNode]| {
        let lists: Vec<_> = nodes.iter().map(|node| state(node).items).collect();
        lists.iter().all(|a| lists.iter().all(|b| a.starts_with(b) || b.starts_with(a)))
    };
    Simulation::new(3)
        .named("raft-rs")
        .over(LinkModel::lan().with_latency(Latency::Constant(S / 100)))
        .sharing(Done::default)
        .system(replica)
        .nemesis(2 * S..60 * S, torment)
        .invariant("each list begins as the longest does", is_one_list)
        .at_the_end("all has happened", |end| match end.shared::<Done>().0.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err("the nemesis still waits".to_owned()),
        })
        .seeds(0..2)
        .run();
}
