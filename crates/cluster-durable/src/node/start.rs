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

use cluster_admin::internal::Replica;
use cluster_admin::{Error, Node};
use cluster_manager::pool::identity::internal::display_chain;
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
/// Before the service's first start, run `cluster-durable init` on that database. Until then the node is unready, as it is
/// with the URL of an empty database or of another service's. [`Durable::serve`](crate::Durable::serve) has the rule.
///
/// With neither variable, it uses the file `durable.db`, and keeps a token beside it. It then listens only on loopback, and
/// answers `cluster` commands at the default socket. The same goes for any SQLite URL without a token. Neither needs `init`.
///
/// If you give several processes of one machine their own `CLUSTER_BIND`, give each a `CLUSTER_NAME` too.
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
/// Each such process is an *instance* of the service. The times below hold at the default settings. A member that only
/// sends requests needs no database, and joins through `CLUSTER_JOIN`. A program that starts with [`Node::from_env`] or a
/// builder keeps its voters, unless it sets `Settings::arbiter`.
///
/// # Addresses
/// An instance advertises the address from which it reaches the database, or else one of its machine's, preferably a
/// private one. Unless it has seed nodes, it also advertises an address on one other network. For that it prefers a private
/// address, then another interface, then IPv6. The others use the address that answers, which can delay a connection by
/// 250 ms. They never dial a second address that they advertise themselves. The loss of the first address fails the
/// liveness probe with `address_gone`, because the second network may lead to no other instance.
///
/// `CLUSTER_ADVERTISE` replaces this choice. You must set it if the machines are on more than two networks, or if they
/// all reach the database from the same local address. It has these forms:
///
/// - A network, such as `10.0.0.0/16` or `fd12::/64`, stands for the machine's first address in it. Bridges for
///   containers, such as `docker0`, do not count.
/// - An interface, such as `eth1`, stands for its first IPv4 address and its first IPv6 address.
/// - An address may have a port, as in `[fd12::7]:7000`. One that only seems to end with a port, such as `fd12::7:7000`,
///   needs brackets unless the machine has it.
///
/// The program exits with 2 if the machine lacks that network or interface, so start it once the network is up.
///
/// If another process has port 7946, and neither `CLUSTER_BIND` nor `CLUSTER_ADVERTISE` gives an address, the instance
/// takes a free port. Addresses that you set, such as `CLUSTER_ADMIN`, must differ between the processes of a machine.
/// Without a token, only the first process answers at the default socket.
///
/// # Names
/// An instance takes its host's name, and adds its process id if it has had to take a free port. If a running instance has
/// that name, it adds a random suffix, as in `app-5f0c93e1`. It keeps the name if the other instance misses three
/// heartbeats, and waits that long to find out. A name gets no suffix if you have set `CLUSTER_NAME`, a certificate, a
/// roster or a state file.
///
/// The database settles the name. If it does not answer, the start is delayed by 5 s, or by 10 s if the default port is
/// taken. Instances that start meanwhile, or before `init`, all keep their host's name. When they meet, all but one exit
/// with 1, and get a suffix at their next start. If every login to the database takes over 5 s, give each instance its own
/// `CLUSTER_NAME`.
///
/// # Copies of the database
/// Give instances on a copy of the database another token. With the same token, such an instance joins the original
/// cluster if it has a seed node there, or if it starts within 1.6 s after the copy was taken. `cluster shards` then
/// lists the owners of both databases. For a group that it serves, an instance still forwards requests only to
/// instances of its own database. A node that only calls a group cannot tell the two sides apart, so it can write to
/// the wrong database.
///
/// With another token, the first instance on a copy waits 6.3 s before it serves, and never connects to the original's.
///
/// A database that is fed by PostgreSQL's logical replication also counts as a copy. When you switch to it, requests
/// fail for about five seconds, even if replication has caught up. Let callers retry with the same idempotency keys.
///
/// # Restarts and rare failures
/// `docs/operations/durable-services.md` has the common failures.
///
/// - The successor of a killed instance waits for three missed heartbeats if it has the same name and address. That
///   takes at most 1.6 s. It serves at once if it also has the same network namespace, or if both use loopback.
/// - If two instances cannot reach each other, the younger one gives up its shards. If the younger one is a group's
///   last server and the older one is not, the older one gives up its shards instead.
/// - An instance keeps its shards while its calls to the database take just under 1.6 s, although its requests can then
///   time out. Drain an instance if it is the only one that reports `durable_store_slow`.
/// - After two crashes within some minutes, the next new instance gets no shards for a while. Being cut off counts as a
///   crash.
/// - Of two equal sides of a partition, the one with the youngest instance gives up its shards. The losing side serves
///   nothing, even if it grows, until it reaches all serving instances or those have ended.
/// - A new instance stays unready while it cannot reach every serving instance, even if it is its group's only server. The
///   same holds while the others cannot dial it, as behind a NAT.
/// - An instance that loses 70 % of its packets gives up its shards as in a partition. If its paths have broken
///   repeatedly, it serves again only after they have worked for 13 s. Milder loss takes longer to notice.
/// - If large packets between one instance and the database are lost, as with a wrong MTU, or if all its commits hang, the
///   others have its shards after about 20 s. Nothing moves if the database is equally slow or lossy for all instances.
/// - An instance keeps its shards if its commits hang only when they write a row. Drain it.
/// - An instance that starts while the database is down forwards no request until the database has answered, even if it
///   has joined through a seed node.
/// - If the database is restored by its own tools while instances run, they divide the shards again within about 6 s.
/// - The instances of a second cluster do not serve a group of the first, even while the first restarts. Restart them once
///   the first cluster is gone for good. But an instance that starts while none of the first cluster runs takes the group.
///   Clusters with certificates are told apart only by their names.
/// - A node that only calls a group, and has met both the original's servers and those of a copy, fails its requests. Once
///   the two sides have warned of each other, that lasts until you restart the node. Before that, it uses whichever side
///   remains.
///
/// Wall clocks decide none of these outcomes. A new instance whose clock is over 1.6 s off only joins about 0.5 s later.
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
        if is_invalid { Replica::invalid(&display_chain(&error)) } else { Replica::failed(&display_chain(&error)) }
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
