//! `wallet serve`: the service, or the same with voters.

use std::path::{Path, absolute};

use clap::{Args, ValueEnum};
use cluster_admin::Node;
use cluster_durable::store;
use wallet::server::{self, Failure};

/// A node of a cluster with voters has one of these.
const SIGNS_OF_VOTERS: [&str; 5] =
    ["CLUSTER_ROSTER", "CLUSTER_JOIN", "CLUSTER_DISCOVER", "CLUSTER_STATE", "CLUSTER_CONFIG"];

/// The store of a node with voters that is given no other.
const VOTERS_FILE: &str = "wallet.db";

#[derive(Args)]
#[group(skip)]
pub(crate) struct Options {
    #[command(flatten)]
    service: server::Options,
    /// What decides which node serves an account. Without --store, voters use wallet.db if that exists or there is no
    /// DATABASE_URL [default: voters with CLUSTER_ROSTER, CLUSTER_JOIN, CLUSTER_DISCOVER, CLUSTER_STATE or CLUSTER_CONFIG,
    /// unless they would use DATABASE_URL; otherwise store]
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
    let other_url = other_database_url().filter(|_| service.store.is_none());
    // A file that exists may have the accounts.
    let uses_other_url = other_url.is_some() && !Path::new(VOTERS_FILE).exists();
    if !arbiter.map_or(has_sign && !uses_other_url, |arbiter| arbiter == Arbiter::Voters) {
        return server::run(service).await;
    }
    cluster_admin::init_logging()?;
    let listener = service.listen().await?;
    let url = match other_url {
        Some(url) if uses_other_url => url,
        Some(_) => {
            tracing::warn!(
                file = %absolute(VOTERS_FILE)?.display(),
                "this node serves {VOTERS_FILE}, and ignores DATABASE_URL: choose one with --store, or move the file away"
            );
            format!("sqlite:{VOTERS_FILE}?mode=rw")
        }
        None => service.store.clone().unwrap_or_else(|| format!("sqlite:{VOTERS_FILE}")),
    };
    let store = store::connect_with(&url, store::Options::default().lazy()).await?;
    let mut settings = service.settings();
    settings.waits_for_store = true;
    server::serve(Node::from_env().await?, store, (service.shards, settings), service.provider_url, listener).await
}

/// `DATABASE_URL`, unless it is blank or names the voters' own file, whose creation must not change the next start.
fn other_database_url() -> Option<String> {
    let url = std::env::var_os("DATABASE_URL")?.to_string_lossy().into_owned();
    let bare = url.trim().trim_matches(['"', '\'']).trim();
    let path = ["sqlite://", "sqlite:file:", "sqlite:"].iter().find_map(|scheme| bare.strip_prefix(scheme));
    let is_voters_file = path.and_then(|path| path.split('?').next()).is_some_and(is_voters_file);
    (!bare.is_empty() && !is_voters_file).then_some(url)
}

fn is_voters_file(path: &str) -> bool {
    let directory = |path: &str| absolute(path).ok()?.parent()?.canonicalize().ok();
    Path::new(path).ends_with(VOTERS_FILE) && directory(path) == directory(VOTERS_FILE)
}
