//! Starts a *replica*: one of many identical nodes that need nothing but a token and their database.
//!
//! The kind of URL and the presence of a token decide how the node starts. The store is opened lazily, so a database
//! that is down does not fail the start. A URL may hold a password, so no error here may quote it.
//!
//! The *token* is the secret with which nodes join the cluster. `Replica` reads it and the node's other variables. A
//! URL's `Place` is a SQLite file or the hosts of PostgreSQL. `is_replica` makes `opening` wait for the store, and by
//! default lets the store decide which node owns each shard.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_admin::{Error, Node, Replica};
use cluster_manager::pool::in_words;
use cluster_manager::{ClusterBuilder, JoinSeed};

use super::state::NodeState;
use crate::arbiter::reservation::Reservation;
use crate::arbiter::startup::Startup;
use crate::store::{self, Options, Place, Store, StoreError, StoreErrorKind};

const VARIABLE: &str = "DATABASE_URL";
const LOCAL_URL: &str = "sqlite:durable.db";

/// Starts one of any number of identical processes, from `CLUSTER_TOKEN` and `DATABASE_URL`. They find each other through
/// the database, which is also the [arbiter](store::Arbiter::Store) of the groups that they serve. The node waits unready while
/// the database is down. All other variables work as for [`Node::from_env`].
///
/// With neither variable, it uses the file `durable.db`, and keeps a token beside it. It then listens only on loopback, and
/// answers `cluster` commands at the default socket. The same goes for any SQLite URL without a token.
///
/// ```no_run
/// # use cluster_durable::{Durable, Entity, Settings};
/// # async fn run(entity: impl Entity) -> Result<(), Box<dyn std::error::Error>> {
/// let (node, store) = cluster_durable::start().await?;
/// let accounts = Durable::new(node.cluster(), "accounts", 64)?;
/// accounts.serve(entity, store, Settings::default()).await?;
/// node.run().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// There is a token but no URL, or a URL of PostgreSQL but no token. The URL is wrong, or the node cannot start.
///
/// # Cancel safety
/// Safe.
pub async fn start() -> Result<(Node, Arc<dyn Store>), Error> {
    start_with(None, Options::default(), |builder| builder).await
}

/// As [`start`], with a URL that replaces the variable, the store's options, and a `change` as for [`Node::from_env_with`].
/// That is called a second time if another process has the default port.
///
/// # Errors
/// As for [`start`].
///
/// # Cancel safety
/// Safe.
pub async fn start_with(
    url: Option<&str>,
    options: Options,
    change: impl Fn(ClusterBuilder) -> ClusterBuilder,
) -> Result<(Node, Arc<dyn Store>), Error> {
    let replica = Replica::from_env()?;
    let url = url.map(str::to_owned).map_or_else(url_in_environment, |url| Ok(Some(url)))?;
    let url = match url.filter(|url| !store::is_blank(url)) {
        Some(url) => url,
        // A token suggests several machines, and with the default URL each would serve a file of its own.
        None if replica.has_credentials() => {
            return Err(Replica::invalid(&format!(
                "{VARIABLE} is missing: set it to postgres://USER:PASSWORD@HOST/DATABASE; to try the program on one machine, \
                 remove CLUSTER_TOKEN too"
            )));
        }
        None => LOCAL_URL.to_owned(),
    };
    let store = store::connect_with(&url, options.lazy()).await.map_err(|error| {
        let is_invalid = StoreError::find(&error).is_some_and(|cause| cause.kind() == StoreErrorKind::Invalid);
        if is_invalid { Replica::invalid(&in_words(&error)) } else { Replica::failed(&in_words(&error)) }
    })?;
    let node = match (store::place_of(&url), replica.has_credentials()) {
        (Place::File(path), false) => replica.start_locally(&PathBuf::from(path + ".token"), change).await?,
        (Place::File(_), true) => start_named(replica, &store, Vec::new(), change).await?,
        (Place::Server(_), false) => {
            return Err(Replica::invalid(
                "CLUSTER_TOKEN is missing, and nodes on PostgreSQL need it: give all of them what `cluster token new` prints",
            ));
        }
        // The network interface that reaches the database is likely to reach the other nodes too.
        (Place::Server(hosts), true) => {
            start_named(replica, &store, hosts.iter().flat_map(|it| it.parse()).collect(), change).await?
        }
    };
    NodeState::of(node.cluster()).is_replica.store(true, Ordering::Relaxed);
    Ok((node, store))
}

/// Starts the node under a name that no running replica has, unless the user has chosen the name.
async fn start_named(
    mut replica: Replica,
    store: &Arc<dyn Store>,
    database_hosts: Vec<JoinSeed>,
    change: impl Fn(ClusterBuilder) -> ClusterBuilder,
) -> Result<Node, Error> {
    // A second round follows if the default port is taken. Its name has the process id, which containers share.
    loop {
        let mut startup = Startup::on_this_machine();
        let mut reservation = replica.default_name().await.map(|name| Reservation::new(Arc::clone(store), name));
        let other_name = async { reservation.as_mut()?.other_name(&mut startup).await };
        let started = replica.start(database_hosts.clone(), other_name, &change).await;
        match (reservation, &started) {
            (Some(reservation), Ok(Some(node))) => reservation.keep(node.cluster()),
            (Some(reservation), _) => reservation.release().await,
            (None, _) => {}
        }
        if let Some(node) = started? {
            NodeState::of(node.cluster()).startup.get_or_init(|| startup);
            return Ok(node);
        }
    }
}

fn url_in_environment() -> Result<Option<String>, Error> {
    let url = std::env::var_os(VARIABLE).map(std::ffi::OsString::into_string).transpose();
    url.map_err(|_secret| Replica::invalid(&format!("{VARIABLE} is not UTF-8")))
}
