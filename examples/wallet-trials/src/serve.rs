//! `wallet serve`: the service, or the same with voters, as it ran in 0.5.0.

use clap::{Args, ValueEnum};
use cluster_admin::Node;
use cluster_durable::store;
use wallet::server::{self, Failure};

/// A node of a cluster with voters has one of these.
const SIGNS_OF_VOTERS: [&str; 5] =
    ["CLUSTER_ROSTER", "CLUSTER_JOIN", "CLUSTER_DISCOVER", "CLUSTER_STATE", "CLUSTER_CONFIG"];

#[derive(Args)]
#[group(skip)]
pub(crate) struct Options {
    #[command(flatten)]
    service: server::Options,
    /// What decides which node serves an account. Voters use sqlite:wallet.db unless --store is given [default: voters
    /// with CLUSTER_ROSTER, CLUSTER_JOIN, CLUSTER_DISCOVER, CLUSTER_STATE or CLUSTER_CONFIG, and otherwise store]
    #[arg(long, env = "WALLET_ARBITER")]
    arbiter: Option<Arbiter>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Arbiter {
    Store,
    Voters,
}

pub(crate) async fn run(Options { service, arbiter }: Options) -> Result<(), Failure> {
    let has_sign = SIGNS_OF_VOTERS.iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    if !arbiter.map_or(has_sign, |arbiter| arbiter == Arbiter::Voters) {
        return server::run(service).await;
    }
    cluster_admin::init_logging()?;
    let listener = service.listen().await?;
    let url = service.store.as_deref().unwrap_or("sqlite:wallet.db");
    let store = store::connect_with(url, store::Options::default().lazy()).await?;
    let mut settings = service.settings();
    settings.waits_for_store = true;
    server::serve(Node::from_env().await?, store, (service.shards, settings), service.provider_url, listener).await
}
