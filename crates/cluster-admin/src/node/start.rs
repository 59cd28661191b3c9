//! From settings to a running node, for the agent and for applications alike.

use std::io::ErrorKind;
use std::sync::Arc;

use cluster_manager::health::{ProblemKind, Severity};
use cluster_manager::internal::BuilderInternals;
use cluster_manager::pool::transport::BindError;
use cluster_manager::{Cluster, ClusterBuilder, Profile, StartError};
use tokio_util::sync::CancellationToken;

use super::{DRAIN_TIMEOUT, Node, RestartOnSignal, SHUTDOWN_TIMEOUT};
use crate::cli::EventFormat;
use crate::discover::Discover;
use crate::events::{Ready, Writer};
use crate::failure::Failure;
use crate::interface::AdminBuilder;
use crate::keys::{Keys, advice, other_name};
use crate::origin::{config_file, origin};
use crate::own_address;
use crate::settings::Settings;

/// Reads the keys, and waits for the network if the address is to be found.
pub(crate) async fn prepare(settings: &Settings) -> Result<ClusterBuilder, Failure> {
    for warning in &settings.warnings {
        tracing::warn!("{}: {warning}", config_file());
    }
    let source = settings.keys.source(settings.name.as_ref())?;
    let builder = Cluster::from_source(source, Profile::Lan).await.map_err(|e| advice(&e, settings.name.as_ref()))?;
    if let Some(name) =
        settings.name.as_ref().filter(|name| builder.identity().is_ok_and(|i| i.as_node() != Some(name)))
    {
        let why = builder.identity().map_or_else(ToString::to_string, |holder| other_name(name, holder));
        return Err(Failure::usage(format!("{}: {why}", origin("name"))));
    }
    if let Some(roster) = &settings.config.roster
        && let Some(node) = builder.identity().ok().and_then(|identity| identity.as_node())
        && !roster.contains(node)
    {
        tracing::warn!(
            "{}: the roster {roster} lacks this node, so {node} does not vote: list the voters by name, and give other members no roster",
            origin("roster")
        );
    }
    let builder = builder.configure(|config| config.clone_from(&settings.config)).seeds(&settings.join);
    let builder = with_address(builder, settings).await?;
    if matches!(settings.keys, Keys::Token(_, Some(_))) {
        tracing::warn!(
            "a token is accepted beside this node's certificate: restart without it once every node has one"
        );
    }
    let builder = settings.discover.iter().fold(builder, |builder, discover| discover.add_to(builder));
    let builder = match &settings.state {
        Some(path) => builder.state(path),
        None => builder,
    };
    builder.wait_for_network().await.map_err(|e| not_started(&e, settings))
}

/// Tells the builder which address to advertise, or how to find it.
async fn with_address(builder: ClusterBuilder, settings: &Settings) -> Result<ClusterBuilder, Failure> {
    let config = &settings.config;
    let bound = config.bind.ip();
    if let Some(filter) = &settings.address_filter {
        let (first, second) = own_address::matching(filter, bound)?;
        return Ok(builder.found_addresses(first, second, None));
    }
    if !matches!(settings.keys, Keys::Token(..)) {
        return Ok(builder);
    }
    let mut towards = Vec::from_iter(settings.discover.iter().filter_map(Discover::towards));
    let has_seeds = !settings.join.is_empty() || !towards.is_empty();
    towards.extend(settings.database_hosts.iter().flatten().cloned());
    let needs_address = bound.is_unspecified() && config.advertise.is_none();
    // The route to a seed is known to lead to other members.
    if settings.database_hosts.is_none() || has_seeds || !needs_address {
        return Ok(builder.find_address(towards));
    }
    let ((first, second), spare) =
        own_address::of_replica(bound, towards).await.map_err(|e| not_started(&e.into(), settings))?;
    Ok(builder.found_addresses(first, second, spare))
}

pub(crate) async fn start(builder: ClusterBuilder, settings: Settings) -> Result<Node, Failure> {
    let settings = Arc::new(settings);
    let bound = AdminBuilder::of(Arc::clone(&settings)).bind().await?;
    let (cluster, events) = builder.start_subscribed().await.map_err(|e| not_started(&e, &settings))?;
    // Nothing is awaited from here on: members may be waiting with calls for a node that has restarted.
    let starting = cluster.problem_slot(ProblemKind::STARTING);
    starting.set(Severity::Unready, "the application is starting: it has not called `Node::run` yet");
    let admin = bound.serve(cluster.clone())?;
    let leave = admin.leave.subscribe();
    let mut writer = None;
    if settings.events != EventFormat::None {
        let ready = Ready {
            node: cluster.node().clone(),
            bind: cluster.local_addr(),
            advertise: cluster.this_node().advertised_addr(),
            admin: admin.addresses(),
            boot: cluster.life().boot(),
        };
        let started = Writer::start(settings.events, ready, events, admin.texts.subscribe());
        writer = Some(started.map_err(|e| Failure::new(format!("the output thread cannot be started: {e}")))?);
    }
    let stopping = CancellationToken::new().drop_guard();
    Ok(Node {
        admin,
        writer,
        starting,
        leave,
        stopping,
        how_to_rename: how_to_rename(&settings),
        #[cfg(unix)]
        early_stop: None,
        drain_timeout: DRAIN_TIMEOUT,
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        restart_on_signal: RestartOnSignal::default(),
    })
}

/// How the user gives this node another name, which depends on where its name came from.
fn how_to_rename(settings: &Settings) -> String {
    match (settings.name_origin.as_deref(), &settings.keys) {
        (Some("--name"), _) => "choose another --name".to_owned(),
        (Some("CLUSTER_NAME"), _) => {
            "choose another CLUSTER_NAME, which names this node and not its cluster".to_owned()
        }
        (Some(key), _) => format!("change {key}"),
        (None, Keys::Token(_, None)) => "this node is named after its host, so set --name".to_owned(),
        (None, _) => "give this node a certificate for another name".to_owned(),
    }
}

fn not_started(error: &StartError, settings: &Settings) -> Failure {
    let config = &settings.config;
    let undialable = |key, addr| {
        Failure::usage(format!(
            "{}: {addr} cannot be dialled by others: give the address and port that they reach",
            origin(key)
        ))
    };
    match *error {
        StartError::NotDialable { addr } if config.advertise == Some(addr) => undialable("advertise", addr),
        StartError::NotDialable { addr } if config.advertise_also == Some(addr) => undialable("advertise-also", addr),
        StartError::NotDialable { .. } => Failure::usage(format!("{error}: give it as --advertise IP:PORT")),
        StartError::NoStateFile { ref node } => Failure::usage(format!(
            "{}: {node} is a voter, and could repeat fencing tokens without a state file: give it one on a persistent disk, \
             with --state FILE",
            origin("roster")
        )),
        StartError::Address(_) => Failure::usage(format!("{error}: --advertise IP, or --bind IP")),
        StartError::Bind(BindError::Socket { ref source, .. }) => {
            let origin = settings.bind_origin.as_ref().map(|origin| format!("; the address comes from {origin}"));
            let failure = Failure::new(format!("{}{}", Failure::from_error(error), origin.unwrap_or_default()));
            if source.kind() == ErrorKind::AddrInUse { failure.for_taken_port() } else { failure }
        }
        _ => Failure::from_error(error),
    }
}
