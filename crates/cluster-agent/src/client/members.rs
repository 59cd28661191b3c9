//! `cluster owner` and `cluster targets`.

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use serde::Deserialize;
use serde_json::Value;

use super::ask::{AdminRequest, with_query};
use super::table::Row;
use super::{Agent, note, parsed, print};
use crate::cli::{OwnerArgs, TargetsArgs};

pub(crate) async fn owner(agent: &Agent, args: OwnerArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Answered {
        owners: Vec<Row>,
    }
    let query = [("key", Some(args.name)), ("count", Some(args.count.to_string())), ("meta", args.filter.pair())];
    let body = AdminRequest::get(with_query("/owners", &query)).of(agent).await?.success()?;
    let Answered { owners } = parsed(&body)?;
    if args.json {
        print(&(String::from_utf8_lossy(&body) + "\n"))?;
    } else {
        owners.iter().try_for_each(|owner| print(&(plain(&owner.node) + "\n")))?;
        if has_shards(agent).await {
            note("shards and durable state place their keys differently: for those, run `cluster shards GROUP KEY`");
        }
    }
    if owners.is_empty() { Err(Failure::new("no live member matches: see `cluster members`")) } else { Ok(()) }
}

async fn has_shards(agent: &Agent) -> bool {
    let health = AdminRequest::get("/healthz").of(agent).await.and_then(|answer| parsed::<Value>(&answer.body));
    health.is_ok_and(|health| health["shards"].get(0).is_some())
}

pub(crate) async fn targets(agent: &Agent, args: TargetsArgs) -> Result<(), Failure> {
    let query = [("port", args.port.map(|port| port.to_string())), ("meta", args.filter.pair())];
    let body = AdminRequest::get(with_query("/prometheus/targets", &query)).of(agent).await?.success()?;
    print(&(String::from_utf8_lossy(&body) + "\n"))
}
