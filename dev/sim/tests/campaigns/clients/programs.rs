//! The program of a server, and that of a client.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use cluster_manager::follow_members;
use cluster_pool::identity::Revocations;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Fate, HandlerError, ManagedConnection, Request, Router,
    typed_request_fn,
};
use cluster_testkit::internal::index_of;
use cluster_testkit::{SimClient, SimNode};
use cluster_types::Seed;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::ledger::{Call, Ledger, Place};
use super::plan::{CALL_MAX, Kind, MS, SERVICE_TIME, START};
use crate::drawing::up_to;

const WORK: Channel = Channel(1);

type Ended = Result<(), Box<dyn Error + Send + Sync>>;

pub(super) async fn serve(node: SimNode) -> Ended {
    let (ledger, server) = (node.shared::<Ledger>(), node.index());
    let (shared, worker) = (Arc::clone(&ledger), Arc::new(Semaphore::new(1)));
    let place = Arc::new(OnceLock::<Place>::new());
    let own_place = Arc::clone(&place);
    let handler = typed_request_fn(move |_, id| {
        let (handled, place) = (handle(Arc::clone(&shared), Arc::clone(&worker), server, id), own_place.get().cloned());
        async move { handled.await.map(|server| (server, place)) }
    });
    let router = Router::builder().on_request(WORK, handler).open_to_clients(WORK).build()?;
    let cluster = node.start_joining(node.builder().router(router))?;
    place.get_or_init(|| (cluster.node().to_string(), cluster.local_addr()));
    for fault in ledger.plan.faults_of(server).filter(|fault| fault.kind == Kind::RefusesDials) {
        let clients = Vec::from_iter((0..ledger.plan.clients.len()).map(|client| format!("client/client{client}")));
        ledger.sleep_until(fault.during.start).await;
        cluster.this_node().revoke(clients.join("\n").parse()?);
        ledger.sleep_until(fault.during.end).await;
        cluster.this_node().revoke(Revocations::none());
    }
    Ok(())
}

async fn handle(ledger: Arc<Ledger>, worker: Arc<Semaphore>, server: usize, id: usize) -> Result<usize, HandlerError> {
    let fault =
        ledger.plan.faults_of(server).find(|fault| fault.during.contains(&ledger.now())).map(|fault| fault.kind);
    let has_error = match fault {
        Some(Kind::Rejects | Kind::Fails) => true,
        Some(Kind::FailsWrites) => Seed::new(id as u64).derive("writes", 0).below(0, 3) == 0,
        Some(Kind::FailsOneIn(one_in)) => Seed::new(id as u64).derive("errors", server as u64).below(0, one_in) == 0,
        _ => false,
    };
    ledger.note(id, |call| call.errors += u32::from(has_error));
    if fault == Some(Kind::Rejects) {
        return Err(HandlerError::rejected("too busy"));
    }
    ledger.note(id, |call| call.effects += 1);
    match fault {
        _ if has_error => return Err(HandlerError::failed("disk full")),
        Some(Kind::Stuck) => std::future::pending().await,
        Some(Kind::Slow) => sleep(10 * SERVICE_TIME).await,
        _ => {}
    }
    let _turn = worker.acquire().await;
    sleep(SERVICE_TIME).await;
    Ok(server)
}

pub(super) async fn drive(machine: SimClient) -> Ended {
    let (ledger, client, hosts) = (machine.shared::<Ledger>(), machine.index(), machine.hosts());
    let drawn = ledger.plan.clients[client];
    let mut config = ConnectionConfig::new(drawn.follows_from.map_or(&hosts[..], |first| &hosts[first..=first]));
    config.policy = drawn.policy;
    config.deadline = drawn.deadline;
    config.retry_budget = drawn.budget;
    ledger.sleep_until(START).await;
    let manager = machine.connect(config).await?;
    if drawn.follows_from.is_some() {
        follow_members(&manager, |_| true).await?;
    }
    let mut draws = machine.rng("callers");
    let mut next = ledger.now();
    while next < ledger.plan.judged().end {
        ledger.sleep_until(next).await;
        next += drawn.pause;
        let linked = manager.hosts().into_iter().filter(|host| host.is_connected);
        let linked = linked.filter_map(|host| index_of(&host.node?)).collect();
        let is_cancelled = draws.below(20) == 0;
        let patience = if is_cancelled { up_to(&mut draws, SERVICE_TIME) } else { drawn.gives_up_after };
        let id = ledger.begin(Call { client, began: ledger.now(), linked, is_cancelled, ..Call::default() });
        let (ledger, manager) = (Arc::clone(&ledger), manager.clone());
        machine.spawn(async move {
            let result = timeout(patience, call(&manager, &ledger, client, id)).await.ok();
            ledger.end_wait(id);
            ledger.note(id, |call| call.result = result);
        });
    }
    sleep(CALL_MAX - 900 * MS).await;
    ledger.note_dials(client, manager.stats().total.dials);
    manager.close(100 * MS).await;
    Ok(())
}

/// Returns the server that has answered.
async fn call(manager: &ConnectionManager, ledger: &Ledger, client: usize, id: usize) -> Result<usize, Fate> {
    let drawn = ledger.plan.clients[client];
    let attempt = |connection: Arc<ManagedConnection>| async move {
        ledger.end_wait(id);
        ledger.note(id, |call| call.attempts += 1);
        ledger.note(id, |call| call.called = Some((connection.node().to_string(), connection.addr())));
        connection.call(Request::encode(WORK, &id, drawn.timeout).unwrap()).await
    };
    let reply = match drawn.retry {
        Some(retry) => manager.execute_with_retry(retry, attempt).await.map_err(|error| error.fate())?,
        None => {
            let connection = manager.get_connection().await.map_err(|_unreachable| Fate::NotSent)?;
            attempt(Arc::new(connection)).await.map_err(|error| error.fate())?
        }
    };
    let (server, place): (usize, Option<Place>) = reply.decode().unwrap();
    ledger.note(id, |call| call.answered_by = place);
    Ok(server)
}
