//! Member keys in a simulated cluster.

use std::net::SocketAddr;

use cluster_manager::{Cluster, KeyError, KeyEvent, Keys};

/// Which addresses offer which service.
struct Registry(Keys);

impl Registry {
    fn new(cluster: &Cluster) -> Self {
        Self(cluster.keys())
    }

    /// Offers a service until it is withdrawn, or this node fails or leaves.
    fn offer(&self, service: &str, addr: SocketAddr) -> Result<(), KeyError> {
        self.0.set(&format!("service/{service}/{addr}"), "")
    }

    fn withdraw(&self, service: &str, addr: SocketAddr) {
        self.0.remove(&format!("service/{service}/{addr}"));
    }

    fn find(&self, service: &str) -> Vec<SocketAddr> {
        let prefix = format!("service/{service}/");
        self.0.scan(&prefix).iter().filter_map(|entry| entry.key[prefix.len()..].parse().ok()).collect()
    }

    /// Calls `update` with all addresses once they are known, and after each change, until the node stops.
    async fn follow(&self, service: &str, mut update: impl FnMut(Vec<SocketAddr>)) {
        let mut watch = self.0.watch(&format!("service/{service}/"));
        let mut is_caught_up = false;
        while let Some(event) = watch.next().await {
            is_caught_up |= event == KeyEvent::CaughtUp;
            if is_caught_up {
                update(self.find(service));
            }
        }
    }
}

// The test.

use cluster_testkit::{SimNode, Simulation};

const S: std::time::Duration = std::time::Duration::from_secs(1);

/// Each process of a node uses another port, so an address that outlives its process is noticed.
fn addr_of(node: &SimNode) -> SocketAddr {
    ([10, 0, 0, node.index() as u8], 8_000 + node.boot() as u16).into()
}

async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let registry = Registry::new(&node.start_joining(node.builder())?);
    let first = SocketAddr::new(addr_of(&node).ip(), 80);
    registry.offer("web", first)?;
    node.sleep(S).await;
    registry.offer("web", addr_of(&node))?;
    registry.withdraw("web", first);
    registry.follow("web", |backends| node.expose(backends)).await;
    Ok(())
}

fn main() {
    Simulation::new(4)
        .named("registry")
        .system(system)
        .restart(5 * S..7 * S, 1)
        .split(10 * S..25 * S, [0], [1, 2, 3])
        .then_quiet(30 * S)
        .at_the_end("every node knows exactly the running backends", |end| {
            let running: Vec<SocketAddr> = end.nodes().iter().map(addr_of).collect();
            match end.nodes().iter().find(|node| node.exposed::<Vec<SocketAddr>>().as_deref() != Some(&running)) {
                Some(node) => Err(format!("{} has {:?}", node.name(), node.exposed::<Vec<SocketAddr>>())),
                None => Ok(()),
            }
        })
        .seeds(0..2)
        .run();
}

#[test]
fn runs() {
    main();
}
