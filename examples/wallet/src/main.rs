//! One node of the wallet, and the trials that run several.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

mod routes;
mod trial;

use std::net::SocketAddr;
use std::process::ExitCode;

use clap::{Args, Parser};
use cluster_admin::Node;
use cluster_durable::{Durable, Settings, store};
use tokio::net::TcpListener;
use wallet::{GROUP, SHARDS, Wallet};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Accounts with transfers and holds, which survive the crash of any process.
#[derive(Parser)]
enum Cli {
    /// Runs one node. It takes the agent's variables, such as CLUSTER_TOKEN, CLUSTER_JOIN and CLUSTER_ROSTER
    Serve(Serve),
    #[command(flatten)]
    Trial(trial::Trial),
}

#[derive(Args)]
struct Serve {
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

async fn serve(Serve { store, http, cache_bytes }: Serve) -> Result<(), Failure> {
    cluster_admin::init_logging()?;
    let listener = TcpListener::bind(http).await.map_err(|error| format!("cannot listen on {http}: {error}"))?;
    let store = store::connect(&store).await?;
    let node = Node::from_env().await?;
    let accounts = Durable::new(node.cluster(), GROUP, SHARDS)?;
    let mut settings = Settings::default();
    settings.cache_bytes = cache_bytes;
    accounts.serve(Wallet, store, settings).await?;
    println!("http://{}", listener.local_addr()?);
    let routes = routes::router(accounts).fallback_service(node.admin().probes());
    let server = axum::serve(listener, routes).with_graceful_shutdown(node.stopping());
    Ok(node.run_with(server).await??)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let ended = match Cli::parse() {
        Cli::Serve(options) => serve(options).await,
        Cli::Trial(trial) => trial.run().await,
    };
    let Err(error) = ended else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        eprintln!("  {cause}");
    }
    ExitCode::FAILURE
}
