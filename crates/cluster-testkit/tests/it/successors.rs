//! What is done to a node that has been replaced, or done by it, does not touch its successor.

use std::time::Duration;

use cluster_manager::ClusterBuilder;
use cluster_testkit::{StackConfig, StackWorld, TestNet};
use tokio::time::{sleep, timeout};

const S: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_replaced_node_writes_nothing_to_its_successors_disk() {
    let member = |node: ClusterBuilder| node.seeds(["a"]).state("state");
    for end in ["drop", "shutdown", "drop after a kill"] {
        let net = TestNet::new();
        let [_a, former] = ["a", "b"].map(|name| net.start(name, member).unwrap());
        sleep(3 * S).await;
        if end == "drop after a kill" {
            net.kill("b");
        }
        let [_b, _c] = ["b", "c"].map(|name| net.start(name, member).unwrap());
        sleep(5 * S).await;
        if end == "shutdown" {
            timeout(2 * S, former.shutdown(S)).await.expect("it returns");
        }
        drop(former);
        sleep(S).await;
        assert_eq!(net.start("b", member).unwrap().membership().remembered().len(), 2, "{end}");
    }
}

#[test]
fn a_fault_of_a_machine_spares_the_node_that_has_taken_its_address() {
    type Fault = fn(&mut StackWorld);
    let faults: [(&str, Fault); 4] = [
        ("readdress", |world| world.readdress(1, ([10, 9, 9, 9], 7_000).into())),
        ("crash", |world| world.crash(1)),
        ("rebind", |world| world.rebind(1)),
        ("forget_flows", |world| world.forget_flows(1)),
    ];
    let is_spared = |fault: Fault| {
        let mut world = StackWorld::new(StackConfig::default(), 0);
        world.start_cluster(2);
        world.run_for(S);
        world.crash(1);
        world.start_in_place_of(2, 1, &[0]);
        world.run_for(S);
        fault(&mut world);
        let (successor, to) = (world.cluster(2).clone(), world.name(0).clone());
        let _link = world.block_on(successor.link(&to));
        world.run_for(S);
        let links = world.cluster(0).links().of_class(cluster_pool::transport::LinkClass::Data);
        links.iter().any(|link| link.node() == successor.node() && link.remote_addr() == successor.local_addr())
    };
    let harmful = Vec::from_iter(faults.into_iter().filter(|(_, fault)| !is_spared(*fault)).map(|(name, _)| name));
    assert_eq!(harmful, [""; 0]);
}
