//! A term, as the agent's client sees it.
//!
//! The agent may hang, so the client keeps its own deadline: it asks how long the term is valid, and counts from before
//! the question. The client may hang too, so the agent gives the name up if the questions stop.

use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use futures_util::future::LocalBoxFuture;
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::exit::LockError;
use super::job::is_suspended;
use crate::cli::LockArgs;
use crate::client::ask::{AdminRequest, Streaming};
use crate::client::roster::Leaders;
use crate::client::{Agent, parsed};

/// The time that killing the command may take.
const KILL_MARGIN: Duration = Duration::from_millis(100);

/// How often the agent is asked within the time that is left.
const QUESTIONS: u32 = 8;

/// The agent ends an attempt within its failure timeout. This is four times that of the slowest profile.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long finding the reason for a timeout may delay the exit.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);

/// The kernel tells no child when its parent is continued.
const SUSPENSION_POLL_INTERVAL: Duration = Duration::from_millis(100);

const NOT_RENEWED: &str = "the agent could not renew the lease with a majority of the voters; see `cluster health`";

/// A name that is held. Dropping this releases it.
pub(super) struct Term<'a> {
    token: u64,
    events: Events,
    expiry: LocalBoxFuture<'a, &'static str>,
}

pub(super) enum Change {
    /// The command should end, for this reason.
    Stopping(&'static str),
    /// It must be killed, for this reason.
    Lost(&'static str),
}

impl<'a> Term<'a> {
    pub(super) async fn acquire(agent: &'a Agent, args: &'a LockArgs) -> Result<Self, LockError> {
        let name = args.name.as_str();
        let limit = args.timeout.map_or(Duration::MAX, Into::into);
        let (token, events) = if args.try_once || limit.is_zero() {
            elected(agent, json!({ "name": name, "confirm": true, "try": true })).await?
        } else {
            // Lasts through the diagnosis, because an agent that does not vote follows the voters only while it asks.
            let mut waiting = pin!(elected(agent, json!({ "name": name, "confirm": true })));
            match timeout(limit, &mut waiting).await {
                Ok(elected) => elected?,
                Err(_elapsed) => return Err(diagnose(agent, name).await),
            }
        };
        let deadline = confirm(agent, name, token).await.map_err(unavailable)?;
        if deadline <= Instant::now() {
            return Err(LockError::Unavailable("was lost before the command could start: try again".into()));
        }
        Ok(Self { token, events, expiry: Box::pin(renew(agent, name, token, deadline)) })
    }

    pub(super) const fn token(&self) -> u64 {
        self.token
    }

    /// Keeps the term until something changes. Cancel safe; not to be called after [`Change::Lost`].
    pub(super) async fn changed(&mut self) -> Change {
        let why = tokio::select! {
            biased;
            why = &mut self.expiry => why,
            event = self.events.next() => match event {
                Ok(event) => return Change::Stopping(event.why()),
                Err(why) => why,
            },
        };
        Change::Lost(if is_suspended() { "`cluster lock` was suspended for too long" } else { why })
    }
}

fn unavailable(why: impl Display) -> LockError {
    LockError::Unavailable(format!("was not acquired: {why}"))
}

/// Waits for a term. A client that is stopped when its turn comes passes, and queues again when it is continued.
async fn elected(agent: &Agent, body: Value) -> Result<(u64, Events), LockError> {
    loop {
        let mut events = Events::open(agent, &body).await?;
        let token = events.next().await.map_err(|_ended| unavailable("the agent has stopped"))?.token;
        if !is_suspended() {
            return Ok((token, events));
        }
        drop(events);
        while is_suspended() {
            sleep(SUSPENSION_POLL_INTERVAL).await;
        }
    }
}

/// Why the wait for a name has timed out.
async fn diagnose(agent: &Agent, name: &str) -> LockError {
    let late = |why: &str| format!("was not acquired in time: {why}");
    let leaders = timeout(DIAGNOSIS_TIMEOUT, Leaders::of(agent)).await.ok().and_then(Result::ok).unwrap_or_default();
    match (leaders.lost_majority(), leaders.holder_of(name)) {
        (Some(why), _) => LockError::Unavailable(late(&why)),
        (None, Some(holder)) => LockError::Taken(late(&format!("{holder} holds it"))),
        (None, None) => LockError::Unavailable(late("see `cluster leaders` and `cluster health`")),
    }
}

/// Confirms the term again and again. Returns when the command must be killed, with the reason.
async fn renew(agent: &Agent, name: &str, token: u64, mut deadline: Instant) -> &'static str {
    let mut answered = Instant::now();
    while Instant::now() < deadline {
        sleep((deadline - Instant::now()) / QUESTIONS).await;
        // After a question that failed, the last answer still holds.
        if !is_suspended()
            && let Ok(Ok(until)) = timeout_at(deadline, confirm(agent, name, token)).await
        {
            deadline = until;
            answered = Instant::now();
        }
    }
    // The requests get more frequent towards the deadline, so an agent that works has answered just before it.
    if deadline.saturating_duration_since(answered) < KILL_MARGIN { NOT_RENEWED } else { "the agent does not answer" }
}

/// Asks by when the command must be killed.
async fn confirm(agent: &Agent, name: &str, token: u64) -> Result<Instant, Failure> {
    #[derive(Deserialize)]
    struct Left {
        left_ms: u32,
    }
    let asked = Instant::now();
    let question = AdminRequest::post("/lock/left", Some(json!({ "name": name, "token": token })));
    let Left { left_ms } = parsed(&question.of(agent).await?.success()?)?;
    Ok(asked + Duration::from_millis(left_ms.into()).saturating_sub(KILL_MARGIN))
}

#[derive(Deserialize)]
struct Event {
    token: u64,
    /// Only `stopping` has one.
    reason: Option<String>,
}

impl Event {
    fn why(&self) -> &'static str {
        match self.reason.as_deref() {
            Some("shutdown") => "the agent is shutting down",
            Some("roster_change") => "the roster of voters is changing",
            Some("expired") => NOT_RENEWED,
            _ => "the agent has asked for it back",
        }
    }
}

/// The events of a lock: first `held`, then perhaps `stopping`.
struct Events {
    stream: Streaming,
    unread: Vec<u8>,
}

impl Events {
    async fn open(agent: &Agent, body: &Value) -> Result<Self, LockError> {
        let patience = if body["try"] == true { ATTEMPT_TIMEOUT } else { Duration::ZERO };
        let request = AdminRequest::post("/lock", Some(body.clone())).with_timeout(patience);
        match request.stream_or_refusal(agent).await.map_err(unavailable)? {
            Ok(stream) => Ok(Self { stream, unread: Vec::new() }),
            Err((StatusCode::LOCKED, why)) => Err(LockError::Taken(format!("was not acquired: {why}"))),
            Err((StatusCode::CONFLICT | StatusCode::SERVICE_UNAVAILABLE, why)) => Err(unavailable(why)),
            Err((_, why)) => Err(why.into()),
        }
    }

    /// The next event, or why there are no more. Cancel safe.
    async fn next(&mut self) -> Result<Event, &'static str> {
        loop {
            while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                if let Some(data) = line.strip_prefix(b"data: ") {
                    return parsed(data).or(Err("the agent's answer is not understood"));
                }
            }
            let frame = self.stream.body.frame().await.ok_or("the agent has ended the lease; see its log")?;
            let frame = frame.or(Err("the connection to the agent broke; see whether it still runs"))?;
            self.unread.extend(frame.into_data().unwrap_or_default());
        }
    }
}
