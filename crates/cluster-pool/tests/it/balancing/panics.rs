//! The application's resolver panics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_pool::client::{ClientError, ClientHost};
use cluster_pool::resolver::Resolver;
use cluster_pool::{ConnectionConfig, ConnectionManager};

use super::rig::{ASK, MS, Names, PLAIN, Rig, S, failed, load, shares};

/// Always panics at the name `bad:7000`, and at every other name while it is broken.
#[derive(Debug)]
struct Buggy {
    names: Arc<Names>,
    is_broken: AtomicBool,
}

#[async_trait::async_trait]
impl Resolver for Buggy {
    async fn resolve(&self, name: &str) -> Result<Vec<SocketAddr>, String> {
        assert!(name != "bad:7000" && !self.is_broken.load(Ordering::Relaxed), "a bug in the resolver");
        self.names.resolve(name).await
    }
}

async fn start(rig: &mut Rig, hosts: &[&str]) -> Result<(ConnectionManager, Arc<Buggy>), ClientError> {
    let resolver = Arc::new(Buggy { names: Arc::clone(&rig.names), is_broken: AtomicBool::new(false) });
    let credentials = rig.cluster.client_credentials("app");
    let (transport, spawner) = rig.cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: Arc::clone(&resolver) as _, seed: 1 };
    let mut config = ConnectionConfig::new(hosts.iter().copied());
    config.resolve_interval = S;
    Ok((ConnectionManager::start_on(host, &credentials, config).await?, resolver))
}

#[tokio::test(start_paused = true)]
async fn a_resolver_that_panics_costs_no_call_and_is_asked_again() {
    let mut rig = Rig::in_memory(2);
    let (client, resolver) = start(&mut rig, &["db:7000"]).await.unwrap();
    let call = async |_| ASK.call(&client, PLAIN, S).await;
    resolver.is_broken.store(true, Ordering::Relaxed);
    assert_eq!(failed(&load(10, S, call).await), 0);
    resolver.is_broken.store(false, Ordering::Relaxed);
    rig.resolve(MS, [1]);
    assert_eq!(shares(&load(20, S, call).await[10..]), [0, 10, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_at_the_start_fails_only_the_look_up_of_that_name() {
    let mut rig = Rig::in_memory(1);
    let (client, _) = start(&mut rig, &["bad:7000", "db:7000"]).await.unwrap();
    assert_eq!(ASK.call(&client, PLAIN, S).await, Some(0));
    let error = start(&mut Rig::in_memory(1), &["bad:7000"]).await.unwrap_err().to_string();
    assert!(error.contains("bad:7000: the resolver has panicked"), "{error}");
}
