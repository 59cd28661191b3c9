//! Locks by plain requests: acquire, renew and release. The client chooses a secret, which shows that it is the holder,
//! and lets it repeat a request whose answer was lost.

use std::time::Duration;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::{Extension, Json};
use cluster_manager::{Cluster, LeadError, Term};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::clients::Permit;
use super::holders::{Acquisition, Credentials, Promise};
use super::{
    Answer, Refused, Shared, Visitor, admit, integer, json_body, millis, refusal, require_local, stop_reason, stopped,
    wrong,
};

/// Keeps out values such as a process id, with which two clients would take each other for one.
const SECRET_LEN_MIN: usize = 16;
const SECRET_LEN_MAX: usize = 128;

/// Anything less was probably meant as seconds.
const TTL_MS_MIN: u64 = 100;
/// Nobody else can release the lock of a client that has died.
const TTL_MS_MAX: u64 = 3_600_000;

/// A wait below this may be over before the voters have answered, so it begins with a whole attempt.
const SHORT_WAIT: Duration = Duration::from_secs(1);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct AcquireBody {
    name: String,
    /// A new random text for each acquisition, such as a UUID. Whoever knows it is the holder.
    #[schemars(length(min = SECRET_LEN_MIN, max = SECRET_LEN_MAX))]
    secret: String,
    /// How long the agent keeps the lock after its last answer to the holder. By default, for the failure timeout.
    #[schemars(range(min = TTL_MS_MIN, max = TTL_MS_MAX))]
    #[serde(default, deserialize_with = "integer")]
    ttl_ms: Option<u64>,
    /// How long to wait for the name; 0 makes one attempt. By default, for as long as the request is open.
    #[serde(default, deserialize_with = "integer")]
    wait_ms: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct RenewBody {
    name: String,
    secret: String,
    #[serde(deserialize_with = "integer")]
    token: u64,
    /// For a worker that shares the lock: even a release waits for this much of the time in the answer.
    #[serde(default, deserialize_with = "integer")]
    busy_ms: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct ReleaseBody {
    name: String,
    secret: String,
    /// Keeps a late request from ending a later term with the same secret. Without it, a wait ends too.
    #[serde(default, deserialize_with = "integer")]
    token: Option<u64>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(in crate::admin) struct Grant {
    /// The fencing token.
    token: u64,
    /// How long the holder may act, counted from when it sent this request. If waiting has used that up, renew first.
    left_ms: u64,
    /// Why the holder should finish and release, if it should: `shutdown`, `roster_change` or `expired`.
    stopping: Option<&'static str>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(in crate::admin) struct Released {
    /// Whether the caller held the lock until this request.
    released: bool,
}

impl AcquireBody {
    fn check(&self) -> Answer<()> {
        if !(SECRET_LEN_MIN..=SECRET_LEN_MAX).contains(&self.secret.chars().count()) {
            return Err(wrong(format!(
                "secret needs {SECRET_LEN_MIN} to {SECRET_LEN_MAX} characters: send a new random text, such as a UUID"
            )));
        }
        if self.ttl_ms.is_some_and(|ttl| !(TTL_MS_MIN..=TTL_MS_MAX).contains(&ttl)) {
            return Err(wrong(format!("ttl_ms is out of range: send {TTL_MS_MIN} to {TTL_MS_MAX} milliseconds")));
        }
        Ok(())
    }
}

pub(in crate::admin) async fn acquire(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
    body: Result<Json<AcquireBody>, JsonRejection>,
) -> Answer<Json<Grant>> {
    let body = json_body(body, r#"{"name": NAME, "secret": RANDOM_TEXT}"#)?;
    body.check()?;
    require_local(&visitor)?;
    let client = Credentials { name: &body.name, secret: &body.secret, token: None };
    let holders = &shared.parts.holders;
    let acquisition = holders.acquisition(client);
    let outcome = tokio::select! {
        biased;
        () = acquisition.withdrawn() => {
            return Err(Refused::new(StatusCode::GONE, "a release with this secret has ended the wait"));
        }
        () = holders.held_by(client) => Ok(()),
        outcome = campaign(&shared, &acquisition, &body) => outcome,
    };
    // Even if this copy of the request has failed, another may have succeeded.
    if let Some(promise) = holders.renew(client, Duration::ZERO) {
        return Ok(grant(promise));
    }
    outcome.and(Err(refusal(LeadError::Expired)))
}

/// Makes the client a holder. Until then the request itself waits, so a client that hangs up leaves the queue.
async fn campaign(shared: &Shared, acquisition: &Acquisition, body: &AcquireBody) -> Answer<()> {
    let wait = body.wait_ms.map_or(Duration::MAX, Duration::from_millis);
    if wait >= SHORT_WAIT {
        return campaign_for(wait, shared, acquisition, body).await;
    }
    let began = Instant::now();
    let refused = match campaign_for(Duration::ZERO, shared, acquisition, body).await {
        Ok(()) => return Ok(()),
        Err(refused) => refused,
    };
    match wait.saturating_sub(began.elapsed()) {
        Duration::ZERO => Err(refused),
        left => campaign_for(left, shared, acquisition, body).await,
    }
}

/// Without time to wait, it makes one whole attempt.
async fn campaign_for(wait: Duration, shared: &Shared, acquisition: &Acquisition, body: &AcquireBody) -> Answer<()> {
    let cluster = &shared.cluster;
    let permit = admit(shared, &body.name).await?;
    let _turn = if wait.is_zero() { acquisition.turn.acquire().await.ok() } else { None };
    let (began, mut terms) = mpsc::channel(1);
    let mut holding = Box::pin(hold(cluster.clone(), body.name.clone(), wait.is_zero(), began, permit));
    let term = tokio::select! {
        biased;
        error = &mut holding => return Err(match error {
            LeadError::Stopped => stopped(),
            error => refusal(error),
        }),
        Some(term) = terms.recv() => term,
        () = tokio::time::sleep(wait), if !wait.is_zero() => return Err(timed_out(cluster, &body.name, wait).await),
    };
    let ttl = body.ttl_ms.map_or_else(|| cluster.config().swim.budget.total(), Duration::from_millis);
    shared.parts.holders.add(acquisition, term, ttl, async move {
        tokio::select! {
            biased;
            _ = terms.recv() => {}
            _ = holding => {}
        }
    });
    Ok(())
}

/// Wants the name until it is dropped. Sends the first term to `began`, and closes that channel when the term ends.
async fn hold(cluster: Cluster, name: String, try_once: bool, began: mpsc::Sender<Term>, _permit: Permit) -> LeadError {
    let mut began = Some(began);
    let job = |term: Term| {
        let began = began.take();
        async move {
            let Some(began) = began else { return };
            // A job that has called this is left to finish.
            let _stopping = term.stopping();
            if began.try_send(term).is_ok() {
                began.closed().await;
            }
        }
    };
    let ended = if try_once { cluster.try_hold(&name, job).await } else { cluster.hold(&name, job).await };
    ended.err().unwrap_or(LeadError::Expired)
}

async fn timed_out(cluster: &Cluster, name: &str, wait: Duration) -> Refused {
    let quorum = cluster.health().await.quorum.unwrap_or_default();
    if !quorum.has_majority() {
        return refusal(LeadError::NoQuorum { missing: quorum.missing });
    }
    match cluster.leader_of(name) {
        Some(leader) => refusal(LeadError::Taken { name: name.to_owned(), holder: leader.node }),
        None => Refused::new(StatusCode::LOCKED, format!("{name:?} was not granted within {wait:?}: wait longer")),
    }
}

pub(in crate::admin) async fn renew(
    State(shared): State<Shared>,
    body: Result<Json<RenewBody>, JsonRejection>,
) -> Answer<Json<Grant>> {
    let RenewBody { name, secret, token, busy_ms } =
        json_body(body, r#"{"name": NAME, "secret": SECRET, "token": TOKEN}"#)?;
    let client = Credentials { name: &name, secret: &secret, token: Some(token) };
    let busy = Duration::from_millis(busy_ms.unwrap_or(0));
    shared.parts.holders.renew(client, busy).map(grant).ok_or_else(|| {
        let words =
            format!("{name:?} is not held here with this secret and token: stop the work, and acquire it again");
        Refused::new(StatusCode::GONE, words)
    })
}

pub(in crate::admin) async fn release(
    State(shared): State<Shared>,
    body: Result<Json<ReleaseBody>, JsonRejection>,
) -> Answer<Json<Released>> {
    let ReleaseBody { name, secret, token } = json_body(body, r#"{"name": NAME, "secret": SECRET, "token": TOKEN}"#)?;
    let client = Credentials { name: &name, secret: &secret, token };
    Ok(Json(Released { released: shared.parts.holders.release(client).await }))
}

fn grant(Promise { term, left }: Promise) -> Json<Grant> {
    Json(Grant { token: term.token(), left_ms: millis(left), stopping: stop_reason(&term) })
}
