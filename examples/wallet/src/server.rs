//! One node of the wallet.

use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;

use clap::Parser;
use cluster_admin::Node;
use cluster_durable::{Durable, Settings, store};
use tokio::net::TcpListener;

use crate::{GROUP, SHARDS, Wallet, routes};

/// Any error.
pub type Failure = Box<dyn Error + Send + Sync>;

/// Runs one node. It takes the agent's variables, such as CLUSTER_TOKEN, CLUSTER_JOIN and CLUSTER_ROSTER
#[derive(Debug, Parser)]
pub struct Options {
    /// postgres://USER:PASSWORD@HOST/DATABASE or sqlite:PATH
    #[arg(long, env = "WALLET_STORE", hide_env_values = true, default_value = "sqlite:wallet.db")]
    store: String,
    /// Where to listen for HTTP
    #[arg(long, env = "WALLET_HTTP", default_value = "127.0.0.1:8080")]
    http: SocketAddr,
    /// The memory for cached accounts
    #[arg(long, default_value_t = Settings::default().cache_bytes)]
    cache_bytes: usize,
}

/// Serves until the node is told to stop.
pub async fn run(Options { store, http, cache_bytes }: Options) -> Result<(), Failure> {
    cluster_admin::init_logging()?;
    let listener = TcpListener::bind(http).await.map_err(|error| format!("cannot listen on {http}: {error}"))?;
    let store = store::connect_with(&store, store::Options::default().lazy()).await?;
    let node = Node::from_env().await?;
    let accounts = Durable::new(node.cluster(), GROUP, SHARDS)?;
    let mut settings = Settings::default();
    settings.cache_bytes = cache_bytes;
    settings.waits_for_store = true;
    accounts.serve(Wallet, store, settings).await?;
    println!("http://{}", listener.local_addr()?);
    let routes = routes::router(accounts).fallback_service(node.admin().probes());
    let server = axum::serve(listener, routes).with_graceful_shutdown(node.stopping());
    Ok(node.run_with(server).await??)
}

/// Prints an error with its causes, and returns the exit code.
pub fn report(ended: Result<(), Failure>) -> ExitCode {
    let Err(error) = ended else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        eprintln!("  {cause}");
    }
    // 2 tells a supervisor that a setting is invalid, and that a restart will not help.
    ExitCode::from(error.downcast_ref().map_or(1, cluster_admin::Error::exit_code))
}
