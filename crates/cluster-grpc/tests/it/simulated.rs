//! The services in the simulated world: machines pause, crash and return, and networks split and lose packets.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_grpc::{channel, channel_to_any};
use cluster_manager::{NodeId, State};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::{SimNode, Simulation, StackConfig, StackWorld};
use futures_util::{StreamExt, TryStreamExt, stream};
use outside_tools::sized;
use services::proto::echo::EchoRequest;
use services::proto::echo::echo_client::EchoClient;
use services::services;
use tonic::{Code, Request, Status};

const S: Duration = Duration::from_secs(1);

/// How many conversations were complete.
#[derive(Default)]
struct Whole(AtomicU64);

/// Sends three messages with pauses in between, so that some are sent while replies arrive.
async fn converse(node: &SimNode, with: &NodeId) -> Result<Vec<String>, Status> {
    let pausing = node.clone();
    let said = stream::iter(0..3).then(move |n| {
        let node = pausing.clone();
        async move {
            node.sleep(S / 20).await;
            EchoRequest { message: format!("{n} of {}", node.name()) }
        }
    });
    let mut request = Request::new(said);
    request.set_timeout(5 * S);
    let heard = EchoClient::new(channel(node.cluster(), with)).bidirectional_streaming_echo(request).await?;
    heard.into_inner().map_ok(|heard| heard.message).try_collect().await
}

async fn talk(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let cluster = node.start(node.builder()).await?;
    cluster_grpc::serve(&cluster, services())?;
    let mut whom = node.rng("whom");
    loop {
        node.sleep(S / 5).await;
        // The members include this node.
        let members = cluster.live_members();
        let with = &members[whom.below(members.len() as u64) as usize].node;
        match converse(&node, with).await {
            Ok(heard) => {
                let right: Vec<String> = (0..3).map(|n| format!("{n} of {}", node.name())).collect();
                if heard != right {
                    return Err(format!("{with} has heard {heard:?}").into());
                }
                node.shared::<Whole>().0.fetch_add(1, Ordering::Relaxed);
            }
            // The expected status if the other node is unreachable, does not serve yet, stops, or takes too long.
            Err(status) if [Code::Unavailable, Code::DeadlineExceeded].contains(&status.code()) => {}
            Err(status) => return Err(format!("{with} says {status}").into()),
        }
    }
}

#[test]
fn conversations_are_whole_or_have_a_status_whatever_happens() {
    Simulation::new(4)
        .named("grpc")
        .sharing(Whole::default)
        .system(talk)
        .swarm(5 * S..30 * S)
        .then_quiet(40 * S)
        .at_the_end("most were whole", |end| match end.shared::<Whole>().0.load(Ordering::Relaxed) {
            few @ 0..200 => Err(format!("{few} were")),
            _ => Ok(()),
        })
        .seeds(0..sized(1, 8))
        .run();
}

/// The first node calls any of the others. One of them is paused, and the first node has no connection to it yet.
async fn call_any(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let cluster = node.start(node.builder()).await?;
    cluster_grpc::serve(&cluster, services())?;
    if node.index() == 0 {
        node.sleep(12 * S).await;
        if cluster.live_members().len() != 3 {
            return Err("a node paused for two seconds must still be a live member".into());
        }
        let mut request = Request::new(EchoRequest { message: "anybody?".into() });
        request.set_timeout(3 * S);
        let others = channel_to_any(&cluster, |_| true);
        let answer = EchoClient::new(others).unary_echo(request).await?.into_inner();
        node.shared::<Whole>().0.fetch_add(u64::from(answer.message == "anybody?"), Ordering::Relaxed);
    }
    std::future::pending().await
}

#[test]
fn one_that_cannot_be_dialled_leaves_time_for_the_next() {
    Simulation::new(3)
        .named("grpc to any")
        .sharing(Whole::default)
        .system(call_any)
        .pause(10 * S..15 * S, 1)
        .then_quiet(10 * S)
        .at_the_end("the other one has answered", |end| match end.shared::<Whole>().0.load(Ordering::Relaxed) {
            1 => Ok(()),
            answers => Err(format!("{answers} answers")),
        })
        .seeds(0..4)
        .run();
}

/// A dial takes longer than an equal share of the deadline, but much less than all of it.
#[test]
fn a_short_deadline_is_not_used_up_by_many_members() {
    const NODES: usize = 10;
    async fn call(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let cluster = node.start(node.builder()).await?;
        cluster_grpc::serve(&cluster, services())?;
        if node.index() == 0 && cluster.wait_for(NODES).await {
            let mut request = Request::new(EchoRequest::default());
            request.set_timeout(S / 10);
            EchoClient::new(channel_to_any(&cluster, |_| true)).unary_echo(request).await?;
            node.shared::<Whole>().0.store(cluster.links().peers().len() as u64, Ordering::Relaxed);
        }
        std::future::pending().await
    }
    Simulation::new(NODES)
        .over(LinkModel::lan().with_latency(Latency::Constant(S / 200)))
        .sharing(Whole::default)
        .system(call)
        .then_quiet(5 * S)
        .at_the_end("a few were dialled", |end| match end.shared::<Whole>().0.load(Ordering::Relaxed) {
            1..=4 => Ok(()),
            dialled => Err(format!("{dialled} were")),
        })
        .seeds(0..2)
        .run();
}

#[test]
fn a_call_ends_when_its_member_is_declared_failed() {
    let mut world = StackWorld::new(StackConfig { lifelines: true, ..Default::default() }, 1);
    world.start_cluster(3);
    world.run_for(10 * S);
    let [caller, server] = [0, 1].map(|i| world.cluster(i).clone());
    let mut replies = world.block_on(async move {
        cluster_grpc::serve(&server, services()).unwrap();
        let said = stream::iter([EchoRequest::default()]).chain(stream::pending());
        let mut client = EchoClient::new(channel(&caller, server.node()));
        let mut replies = client.bidirectional_streaming_echo(said).await.unwrap().into_inner();
        replies.message().await.unwrap();
        replies
    });
    world.crash(1);
    world.run_until(S, |world| world.state(0, 1) == Some(State::Failed)).expect("its kernel reports it");
    let ended = world.block_on(async { tokio::time::timeout(S / 100, replies.message()).await });
    assert_eq!(ended.expect("it has ended").unwrap_err().code(), Code::Unavailable);
}
