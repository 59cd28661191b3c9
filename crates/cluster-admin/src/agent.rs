//! `cluster agent`: runs a member of a cluster until told to stop.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Cluster, ClusterBuilder, ClusterConfig, Events, NodeId, Profile, ShutdownReport, StartError};
use tokio::sync::{broadcast, watch};

use crate::admin::{self, Admin, Leave, Listening, Parts};
use crate::cli::AgentArgs;
use crate::discover::Discover;
use crate::events::{Ready, Writer};
use crate::failure::Failure;
use crate::keys::{Keys, advice, other_name};
use crate::origin::origin;
use crate::settings::Settings;
use crate::signals::{HangUp, Stop};
use crate::texts::{self, Heard};
use crate::{notify, reload};

/// All phases of a shutdown end within this time, even if no member answers. With the admin server and the last line of
/// output, it stays below the promised 8 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(7);

pub async fn run(args: Box<AgentArgs>) -> Result<ExitCode, Failure> {
    admin::note_start();
    let settings = Arc::new(Settings::load(*args)?);
    let mut stop = Stop::listen()?;
    let hang_up = HangUp::listen()?;
    // Before the admin addresses are bound: a command would wait for an answer.
    let builder = tokio::select! {
        biased;
        () = stop.asked() => return Ok(ExitCode::SUCCESS),
        builder = prepare(&settings) => builder?,
    };
    let mut places = Vec::new();
    for at in &settings.admin {
        places.push(Listening::for_admin(at).await?);
    }
    if places.is_empty() && matches!(settings.keys, Keys::Token(..)) {
        places.extend(Listening::by_default());
    }
    places.extend(settings.service_socket.as_deref().map(Listening::for_services).transpose()?);
    let numbers = match settings.metrics {
        Some(addr) => Some(Listening::at("metrics", addr).await?),
        None => None,
    };
    let Started { cluster, events, texts, heard } = start(builder, &settings.config).await?;
    let (leave, mut asked_to_leave) = watch::channel(None);
    let parts = Parts::new(leave, texts, Arc::clone(&settings));
    admin::serve_clients(&cluster, settings.operators.clone(), parts.clone()).map_err(|e| Failure::from_error(&e))?;
    let start = |place| Admin::start(place, cluster.clone(), parts.clone(), settings.admin_role);
    let mut servers: Vec<Admin> = places.into_iter().map(start).collect::<Result<_, _>>()?;
    let admin = servers.iter().map(|server| server.place().to_owned()).collect();
    if let Some(numbers) = numbers {
        servers.push(Admin::start_metrics(numbers, cluster.clone())?);
    }
    let (bind, advertise) = (cluster.local_addr(), cluster.advertised_addr());
    let ready = Ready { node: cluster.node().clone(), bind, advertise, admin, boot: cluster.life().boot() };
    let writer = Writer::start(settings.events, ready, events, heard)
        .map_err(|e| Failure::new(format!("the output thread cannot be started: {e}")))?;

    notify::ready();

    let mut by_signal = false;
    let outcome = tokio::select! {
        biased;
        () = stop.asked() => {
            by_signal = true;
            Ok(())
        }
        Ok(_asked) = asked_to_leave.wait_for(Option::is_some) => Ok(()),
        holder = cluster.name_lost() => Err(name_taken(cluster.node(), holder)),
        () = reload::on(hang_up, &cluster) => Ok(()),
        () = notify::feed_watchdog(&cluster) => Ok(()),
        () = cluster.stopped() => Err(ended_by_itself()),
    };
    notify::stopping();
    let restart_within = asked_to_leave.borrow().and_then(|leave: Leave| leave.restart_within);
    // A second signal cuts the shutdown short. After `cluster leave`, the first signal is expected and changes nothing.
    let cut_short = async {
        if !by_signal {
            stop.asked().await;
        }
        stop.asked().await;
    };
    let report = tokio::select! {
        biased;
        () = cut_short => return Ok(ExitCode::FAILURE),
        report = shut_down(&cluster, servers, outcome.is_ok(), restart_within) => report,
    };
    if let Some(report) = report {
        writer.finish(report).await;
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

/// A running node, and what it has reported since its start.
struct Started {
    cluster: Cluster,
    events: Events,
    texts: broadcast::Sender<Arc<Heard>>,
    heard: broadcast::Receiver<Arc<Heard>>,
}

/// Reads the keys, and waits for the network if the address is to be found.
async fn prepare(settings: &Settings) -> Result<ClusterBuilder, Failure> {
    let source = settings.keys.source(settings.name.as_ref())?;
    let builder = Cluster::from_source(source, Profile::Lan).await.map_err(|e| advice(&e, settings.name.as_ref()))?;
    if let Some(name) =
        settings.name.as_ref().filter(|name| builder.identity().is_ok_and(|i| i.as_node() != Some(name)))
    {
        return Err(Failure::usage(
            builder.identity().map_or_else(ToString::to_string, |holder| other_name(name, holder)),
        ));
    }
    let builder = builder.config(settings.config.clone()).seeds(&settings.join);
    let builder = match settings.keys {
        Keys::Token(..) => builder.find_address(settings.discover.iter().filter_map(Discover::towards)),
        Keys::Directory(_) | Keys::Files(_) => builder,
    };
    if matches!(settings.keys, Keys::Token(_, Some(_))) {
        tracing::warn!(
            target: "cluster::agent", "a token is accepted beside this node's certificate: restart without it once every node has one"
        );
    }
    let builder = settings.discover.iter().fold(builder, |builder, discover| discover.add_to(builder));
    let builder = match &settings.state {
        Some(path) => builder.state(path),
        None => builder,
    };
    builder.wait_for_network().await.map_err(|e| not_started(&e, &settings.config))
}

async fn start(builder: ClusterBuilder, config: &ClusterConfig) -> Result<Started, Failure> {
    let (router, texts) = texts::router()?;
    let heard = texts.subscribe();
    let (cluster, events) = builder.router(router).start_subscribed().await.map_err(|e| not_started(&e, config))?;
    Ok(Started { cluster, events, texts, heard })
}

fn not_started(error: &StartError, config: &ClusterConfig) -> Failure {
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
        StartError::Address(_) => Failure::usage(format!("{error}: --advertise IP, or --bind IP")),
        _ => Failure::from_error(error),
    }
}

/// The node was not told to stop: one of its threads has panicked, and has printed why.
fn ended_by_itself() -> Failure {
    Failure::new("the node stopped unexpectedly, which is a bug; see the log above")
}

fn name_taken(name: &NodeId, holder: std::net::SocketAddr) -> Failure {
    Failure::new(format!(
        "the name {name} is taken: another live process at {holder} has it; choose another --name, or stop that process first"
    ))
}

/// A node whose name belongs to another one must not leave in that name, so it stops without a leave.
async fn shut_down(
    cluster: &Cluster,
    servers: Vec<Admin>,
    politely: bool,
    restart_within: Option<Duration>,
) -> Option<ShutdownReport> {
    let report = match (politely, restart_within) {
        (true, None) => Some(cluster.shutdown(SHUTDOWN_TIMEOUT).await),
        (true, Some(within)) => Some(cluster.shutdown_to_restart(within, SHUTDOWN_TIMEOUT).await),
        (false, _) => None,
    };
    for server in servers {
        server.stop().await;
    }
    report
}
