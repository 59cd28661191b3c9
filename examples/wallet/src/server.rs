//! One node of the wallet.

use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use axum::http::Uri;
use clap::Parser;
use cluster_admin::Node;
use cluster_durable::store::{self, Store};
use cluster_durable::{Durable, Settings};
use tokio::net::TcpListener;

use crate::payouts::{self, Payouts};
use crate::provider::HttpProvider;
use crate::routes::{self, Service};
use crate::{GROUP, SHARDS, Wallet};

/// On each node.
const PAYOUTS_AT_ONCE: u32 = 50;

/// Any error.
pub type Failure = Box<dyn Error + Send + Sync>;

/// Runs one node. Give all nodes the same CLUSTER_TOKEN and DATABASE_URL, or neither to try it on this machine
#[derive(Debug, Parser)]
pub struct Options {
    /// postgres://USER:PASSWORD@HOST/DATABASE or sqlite:PATH [default: DATABASE_URL, or else sqlite:durable.db]
    #[arg(long, env = "WALLET_STORE", hide_env_values = true)]
    pub store: Option<String>,
    /// Where to listen for HTTP
    #[arg(long, env = "WALLET_HTTP", default_value = "127.0.0.1:8080")]
    http: SocketAddr,
    /// Where payouts are posted, as http://HOST/PATH. Give it to all nodes
    #[arg(long = "provider", value_name = "URL", env = "WALLET_PROVIDER", value_parser = http_url)]
    pub provider_url: Option<Uri>,
    /// The number of the accounts' shards. Give another only after `cluster-durable move --shards`
    #[arg(long, env = "WALLET_SHARDS", default_value_t = SHARDS)]
    pub shards: u32,
    /// The memory for cached accounts
    #[arg(long, default_value_t = Settings::default().cache_bytes)]
    cache_bytes: usize,
}

fn http_url(text: &str) -> Result<Uri, &'static str> {
    text.parse().ok().filter(|url: &Uri| url.scheme_str() == Some("http")).ok_or("it must be http://HOST/PATH")
}

impl Options {
    /// Binds the port for HTTP.
    pub async fn listen(&self) -> Result<TcpListener, String> {
        TcpListener::bind(self.http).await.map_err(|error| format!("cannot listen on {}: {error}", self.http))
    }

    /// Those of the accounts.
    #[must_use]
    pub fn settings(&self) -> Settings {
        let mut settings = Settings::default();
        settings.cache_bytes = self.cache_bytes;
        settings
    }
}

/// Serves until the node is told to stop.
pub async fn run(options: Options) -> Result<(), Failure> {
    cluster_admin::init_logging()?;
    let listener = options.listen().await?;
    let url = options.store.as_deref();
    let (node, store) = cluster_durable::start_with(url, store::Options::default(), |builder| builder).await?;
    serve(node, store, (options.shards, options.settings()), options.provider_url, listener).await
}

/// Serves on a node that has started.
pub async fn serve(
    node: Node,
    store: Arc<dyn Store>,
    (shards, settings): (u32, Settings),
    provider: Option<Uri>,
    listener: TcpListener,
) -> Result<(), Failure> {
    let accounts = Durable::new(node.cluster(), GROUP, shards)?;
    let has_provider = provider.is_some();
    if let Some(url) = provider {
        let mut settings = settings.clone();
        settings.messages_at_once = PAYOUTS_AT_ONCE;
        let payouts = Durable::new(node.cluster(), payouts::GROUP, payouts::SHARDS)?;
        let handler = Payouts(Box::new(HttpProvider::new(url)));
        payouts.serve(handler, Arc::clone(&store), settings).await?;
    }
    accounts.serve(Wallet, store, settings).await?;
    println!("http://{}", listener.local_addr()?);
    let routes = routes::router(Service { accounts, has_provider }).fallback_service(node.admin().probes());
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
