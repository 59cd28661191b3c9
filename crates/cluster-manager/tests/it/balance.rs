//! Members as services behind tower's load balancer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::calls::MemberService;
use cluster_manager::{Channel, Cluster, MessageError, Request, request_fn};
use cluster_pool::peer::PeerError;
use cluster_testkit::{Act, SimNode, Simulation};
use futures_util::FutureExt;
use tower::balance::p2c::Balance;
use tower::discover::ServiceList;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::{BoxError, Service, ServiceExt};

const S: Duration = Duration::from_secs(1);
const ECHO: Channel = Channel(1);

fn request() -> Request {
    Request::new(ECHO, "", S)
}

/// Node 0 runs the test at second 3, when it knows the two others. They answer it.
fn world<F: Future<Output = Result<(), BoxError>> + Send + 'static>(test: fn(SimNode, Cluster) -> F) -> Simulation {
    let system = move |node: SimNode| async move {
        let cluster = node.start(node.builder()).await?;
        cluster.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) }))?;
        if node.index() == 0 {
            node.sleep(3 * S).await;
            test(node.clone(), cluster).await?;
            node.shared::<AtomicBool>().store(true, Ordering::Relaxed);
        }
        std::future::pending::<Result<(), BoxError>>().await
    };
    let done = "the test has come to its end";
    Simulation::new(3).sharing(AtomicBool::default).system(system).seeds(0..2).at_the_end(done, |end| {
        end.shared::<AtomicBool>().load(Ordering::Relaxed).then_some(()).ok_or_else(|| "it still waits".to_owned())
    })
}

fn node_1_is_gone_for_a_while(world: Simulation) -> Simulation {
    world.at(4 * S, Act::Leave(1)).at(10 * S, Act::Start { node: 1, seeds: vec![0] }).then_quiet(5 * S)
}

#[test]
fn a_balancer_avoids_a_dead_member_until_it_is_back() {
    let test = |node: SimNode, cluster: Cluster| async move {
        let services: Vec<MemberService> =
            node.names()[1..].iter().map(|name| cluster.service(name).wait_for_ready()).collect();
        let dead = services[0].clone();
        let services = PendingRequestsDiscover::new(ServiceList::new(services), CompleteOnResponse::default());
        let mut balance = Balance::new(services);
        balance.ready().await?;
        cluster.wait_until(|live| live.len() == 2).await;
        for _ in 0..20 {
            balance.ready().await?.call(request()).await?;
        }
        assert!(dead.clone().ready().now_or_never().is_none());
        dead.oneshot(request()).await?;
        Ok(())
    };
    node_1_is_gone_for_a_while(world(test)).run();
}

#[test]
fn a_service_that_was_ready_before_its_member_restarted_reaches_it() {
    let test = |node: SimNode, cluster: Cluster| async move {
        let mut service = cluster.service(&node.names()[1]);
        service.ready().await?;
        cluster.wait_until(|live| live.len() == 2).await;
        cluster.wait_for(3).await;
        node.sleep(S).await;
        service.call(request()).await?;
        Ok(())
    };
    node_1_is_gone_for_a_while(world(test)).run();
}

/// The member stays live, because the third node hears it.
#[test]
fn a_service_is_not_ready_while_its_breaker_is_open() {
    let test = |node: SimNode, cluster: Cluster| async move {
        let (failing, mut waiting) =
            (cluster.service(&node.names()[1]), cluster.service(&node.names()[1]).wait_for_ready());
        let is_open = |error| matches!(error, MessageError::Peer(PeerError::BreakerOpen { .. }));
        while !failing.clone().oneshot(request()).await.is_err_and(is_open) {
            node.sleep(S / 10).await;
        }
        assert!(waiting.ready().now_or_never().is_none());
        waiting.ready().await?;
        Ok(())
    };
    world(test).split(2 * S..60 * S, [0], [1]).then_quiet(20 * S).seeds([0]).run();
}
