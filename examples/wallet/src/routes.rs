//! The wallet over HTTP. It has no authentication: anyone who reaches it can deposit and spend.

use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use cluster_durable::{Durable, DurableError};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Account, Command, Outcome, Wallet};

/// Long enough to wait out a paused owner.
const TIMEOUT: Duration = Duration::from_secs(20);

type Refusal = (StatusCode, String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wait {
    unless: Option<u64>,
}

#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) accounts: Durable<Wallet>,
    pub(crate) has_provider: bool,
}

pub(crate) fn router(service: Service) -> Router {
    Router::new().route("/accounts/{name}", get(show).post(apply)).with_state(service)
}

async fn show(
    State(Service { accounts, .. }): State<Service>,
    Path(name): Path<String>,
    Query(wait): Query<Wait>,
) -> Result<Json<Value>, Refusal> {
    let found = accounts.read(&name, wait.unless, TIMEOUT).await.map_err(refusal)?;
    let Account { balance, holds, payouts, .. } = found.state;
    let mut shown = json!({ "balance": balance, "holds": holds, "revision": found.revision });
    if !payouts.is_empty() {
        shown["payouts"] = json!(payouts);
    }
    Ok(Json(shown))
}

async fn apply(
    State(Service { accounts, has_provider }): State<Service>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(command): Json<Command>,
) -> Result<(StatusCode, Json<Outcome>), Refusal> {
    if matches!(command, Command::Settle { .. }) {
        return Err((StatusCode::FORBIDDEN, "only the provider's answer settles a payout\n".into()));
    }
    if !has_provider && matches!(command, Command::Payout { .. }) {
        return Err((StatusCode::NOT_IMPLEMENTED, "payouts need a provider: start all nodes with --provider\n".into()));
    }
    let id = headers.get("idempotency-key").map(|id| str::from_utf8(id.as_bytes())).transpose();
    let id = id.map_err(|error| (StatusCode::BAD_REQUEST, format!("the Idempotency-Key is no text: {error}\n")))?;
    let outcome = accounts.ask_with_id(&name, id, command, TIMEOUT).await.map_err(refusal)?;
    let is_done = matches!(outcome, Outcome::Done { .. } | Outcome::Held { .. });
    Ok((if is_done { StatusCode::OK } else { StatusCode::CONFLICT }, Json(outcome)))
}

fn refusal(error: DurableError) -> Refusal {
    let status = match error {
        DurableError::Invalid(_) | DurableError::Rejected(_) => StatusCode::BAD_REQUEST,
        DurableError::IdReused => StatusCode::UNPROCESSABLE_ENTITY,
        DurableError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        DurableError::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}
