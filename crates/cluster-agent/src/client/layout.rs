//! `cluster layout`: the layout of replicated data, through the routes of its layer.

mod status;

use std::time::Duration;

use cluster_admin::internal::admin::CHANGE_TIMEOUT;
use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::ask::{AdminRequest, with_query};
use super::{Agent, note, parsed, print, table};
use crate::cli::{ApplyArgs, CreateArgs, LayoutCommand, LayoutOutput};
use status::{Layout, Phase, Slot, Status};

const ROUTES: &str = "/layers/replicas";

/// A cluster has one layout, and its routes take this as their group.
const GROUP: &str = "layout";

/// The agent's own wait for the member that it asks.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Deserialize)]
struct Plan {
    version: u64,
    moved: f64,
    ring: Vec<Slot>,
}

#[derive(Deserialize)]
struct Changed {
    layout: Layout,
}

pub(crate) async fn layout(agent: &Agent, command: LayoutCommand) -> Result<(), Failure> {
    match command {
        LayoutCommand::Show(output) => show(agent, output).await,
        LayoutCommand::Create(args) => create(agent, args).await,
        LayoutCommand::Apply(args) => apply(agent, args).await,
        LayoutCommand::Abandon(args) => {
            let body = post(agent, "abandon", json!({ "version": args.if_version.to_string() })).await?;
            finish(agent, &body, &args.output, "the change is abandoned").await
        }
    }
}

async fn show(agent: &Agent, output: LayoutOutput) -> Result<(), Failure> {
    let body = match output.wait {
        Some(wait) => until(agent, wait, |layout| layout.phase == Phase::Stable).await?,
        None => status(agent).await?,
    };
    if output.json { print_json(&body) } else { print(&parsed::<Status>(&body)?.text()) }
}

async fn create(agent: &Agent, args: CreateArgs) -> Result<(), Failure> {
    let stores = match &args.from_members {
        Some((key, value)) => members_with(agent, format!("{key}={value}")).await?,
        None => list(&args.stores),
    };
    let mut request = json!({ "stores": stores, "replicas": args.replicas.to_string(), "weights": list(&args.weight) });
    if let Some(id) = args.expect {
        request["expect"] = id.into();
    }
    let body = post(agent, "create", request).await?;
    let Changed { layout } = parsed(&body)?;
    note_missing_zones(&layout.ring);
    finish(agent, &body, &args.output, "the layout is created").await
}

/// Includes those that are down, so that the creation fails instead of leaving one out.
async fn members_with(agent: &Agent, pair: String) -> Result<String, Failure> {
    let path = with_query("/members", &[("meta", Some(pair.clone())), ("complete", Some("true".into()))]);
    let members = table::rows(&AdminRequest::get(path).of(agent).await?.success()?)?;
    let names = Vec::from_iter(members.into_iter().filter(|member| member.state != "left").map(|member| member.node));
    if names.is_empty() {
        return Err(Failure::new(format!("no member has the metadata {}: see `cluster members`", plain(&pair))));
    }
    Ok(list(&names))
}

async fn apply(agent: &Agent, args: ApplyArgs) -> Result<(), Failure> {
    let mut request = json!({
        "add": list(&args.add),
        "remove": list(&args.remove),
        "replace": list(&args.replace),
        "weights": list(&args.weight),
        "zones": list(&args.zone),
    });
    if let Some(version) = args.if_version {
        request["version"] = version.to_string().into();
    }
    let body = post(agent, "plan", request.clone()).await?;
    let Plan { version, moved, ring } = parsed(&body)?;
    note_missing_zones(&ring);
    let share = format!("about {:.0}% of the keys get a new owner\n", 100.0 * moved);
    match (args.dry_run, args.output.json) {
        (true, true) => return print_json(&body),
        (true, false) => {
            let next = format!("nothing has changed: to apply it, replace --dry-run with --if-version {version}\n");
            return print(&[status::ring_table(&ring), share, next].concat());
        }
        (false, false) => print(&share)?,
        (false, true) => {}
    }
    request["version"] = version.to_string().into();
    let body = post(agent, "apply", request).await?;
    finish(agent, &body, &args.output, "the change has begun").await
}

/// Reports a new version and, with `--wait`, waits until its change has ended, deletions included.
async fn finish(agent: &Agent, body: &[u8], output: &LayoutOutput, what: &str) -> Result<(), Failure> {
    let Changed { layout: made } = parsed(body)?;
    if output.json {
        print_json(body)
    } else {
        print(&format!("{what}: version {} is {}\n", made.version, made.phase))
    }?;
    let Some(wait) = output.wait else { return Ok(()) };
    let Some(wanted) = &made.next_ring else {
        return until(agent, wait, |now| now.version >= made.version).await.map(drop);
    };
    // Only switching lies between the two, so any later version has seen this change end.
    let has_ended = |now: &Layout| now.version > made.version + u64::from(now.phase != Phase::Stable);
    let status: Status = parsed(&until(agent, wait, has_ended).await?)?;
    if status.layout.as_ref().is_none_or(|now| now.ring != *wanted) {
        return Err(Failure::new("the change was abandoned, or another one has followed it: see `cluster layout`"));
    }
    for Slot { name, disk, .. } in &made.ring {
        if wanted.iter().all(|slot| slot.disk != *disk) && !status.can_delete(disk) {
            note(&format!(
                "the removed disk {} of {} is down or broken, and has not deleted its data",
                plain(disk),
                plain(name)
            ));
        }
    }
    if output.json { Ok(()) } else { print("the change is complete\n") }
}

/// Returns the first status whose layout is as wanted, and that shows no deletion. It rides out errors, because stores may restart meanwhile.
async fn until(
    agent: &Agent,
    wait: humantime::Duration,
    is_wanted: impl Fn(&Layout) -> bool,
) -> Result<Bytes, Failure> {
    let began = Instant::now();
    loop {
        let obstacle = match status(agent).await {
            Ok(body) => match parsed::<Status>(&body)?.obstacle(&is_wanted) {
                Some(obstacle) => obstacle,
                None => return Ok(body),
            },
            Err(failure) => failure.to_string(),
        };
        if began.elapsed() >= *wait {
            return Err(Failure::new(format!("the layout has not settled after {wait}: {obstacle}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn note_missing_zones(ring: &[Slot]) {
    let without = Vec::from_iter(ring.iter().filter(|slot| slot.zone.is_empty()).map(|slot| plain(&slot.name)));
    if !without.is_empty() && without.len() < ring.len() {
        note(&format!(
            "two copies of a key may share a zone, because some stores have none ({}): set it with `cluster layout apply --zone`",
            without.join(", ")
        ));
    }
}

async fn status(agent: &Agent) -> Result<Bytes, Failure> {
    AdminRequest::get(format!("{ROUTES}/status?group={GROUP}")).with_timeout(READ_TIMEOUT).of(agent).await?.success()
}

async fn post(agent: &Agent, route: &str, mut request: Value) -> Result<Bytes, Failure> {
    request["group"] = GROUP.into();
    let asked = AdminRequest::post(format!("{ROUTES}/{route}"), Some(request)).with_timeout(CHANGE_TIMEOUT);
    asked.of(agent).await?.success()
}

fn list(items: &[impl ToString]) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(",")
}

fn print_json(body: &[u8]) -> Result<(), Failure> {
    print(&(String::from_utf8_lossy(body) + "\n"))
}
