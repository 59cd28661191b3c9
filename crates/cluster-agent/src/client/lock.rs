//! `cluster lock`, which runs a command while the agent leads a name for it; and `cluster leaders` and `cluster roster`.
//!
//! The agent may hang, so this process keeps its own deadline: it asks how long the term is valid, counts from before
//! the question, and kills the command shortly before that time is over.

mod job;

use std::process::ExitCode;
use std::time::Duration;

use http_body_util::BodyExt as _;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::ask::{AdminRequest, Streaming};
use super::{Agent, parsed, print};
use crate::Failure;
use crate::cli::{LockArgs, MembersArgs, RosterArgs};
use crate::plain::plain;
use crate::signals::{HangUp, Stop};
use job::Job;
pub(crate) use job::become_command;

/// The time that killing the command may take.
const KILL_MARGIN: Duration = Duration::from_millis(100);

/// How often the agent is asked within the time that is left.
const QUESTIONS: u32 = 8;

pub(crate) async fn lock(agent: &Agent, args: LockArgs) -> Result<ExitCode, Failure> {
    let (name, mut stop) = (args.name.as_str(), Stop::listen()?);
    let failed = |why: &str| Failure::new(format!("the lock {} {why}", plain(name)));
    let stream = AdminRequest::post("/lock", Some(json!({ "name": name }))).stream(agent).await?;
    let mut news = News { stream, unread: Vec::new() };
    let token = tokio::select! {
        biased;
        () = stop.asked() => return Err(failed("was not acquired before the signal")),
        token = news.next() => token.ok_or_else(|| failed("was not acquired: the agent has stopped"))?,
        () = tokio::time::sleep(args.timeout.map_or(Duration::MAX, Into::into)) => {
            return Err(failed("was not acquired in time: see `cluster leaders` and `cluster health`"));
        }
    };
    let mut deadline = valid_until(agent, name, token, Duration::ZERO).await?;
    if deadline <= Instant::now() {
        return Err(failed("was lost before the command could start: try again"));
    }
    let mut hang_up = HangUp::listen()?;
    let mut job = Job::start(&args.command, name, token)?;
    let renewal =
        |deadline: Instant| Box::pin(valid_until(agent, name, token, (deadline - Instant::now()) / QUESTIONS));
    let (mut renewed, mut is_given_up) = (renewal(deadline), false);
    let lost = loop {
        tokio::select! {
            biased;
            code = job.ended() => match code {
                Ok(_) if is_given_up => return Err(failed("was given up: the agent stops, or its roster changes")),
                code => return code,
            },
            () = tokio::time::sleep_until(deadline) => break "the agent has no majority, or does not answer",
            event = news.next() => match event {
                Some(_stopping) => {
                    is_given_up = true;
                    job.ask_to_end();
                }
                None => break "its term is over, or the agent has ended",
            },
            () = stop.asked() => job.ask_to_end(),
            () = hang_up.next() => job.ask_to_end(),
            until = &mut renewed => {
                // After a question that failed, the last answer still holds.
                deadline = until.unwrap_or(deadline);
                renewed = renewal(deadline);
            }
        }
    };
    job.kill().await;
    Err(failed(&format!("was lost, and the command was killed: {lost}")))
}

/// Asks, after a pause, by when the command must be killed.
async fn valid_until(agent: &Agent, name: &str, token: u64, pause: Duration) -> Result<Instant, Failure> {
    #[derive(Deserialize)]
    struct Left {
        left_ms: u32,
    }
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let (asked, question) = (Instant::now(), json!({ "name": name, "token": token }));
    let Left { left_ms } = parsed(&AdminRequest::post("/lock/left", Some(question)).of(agent).await?.success()?)?;
    Ok(asked + Duration::from_millis(left_ms.into()).saturating_sub(KILL_MARGIN))
}

/// The events of a lock: first `held`, then perhaps `stopping`.
struct News {
    stream: Streaming,
    unread: Vec<u8>,
}

impl News {
    /// The token in the next event; `None` when the response has ended. Cancel safe.
    async fn next(&mut self) -> Option<u64> {
        loop {
            while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                if let Some(data) = line.strip_prefix(b"data: ") {
                    return parsed::<serde_json::Value>(data).ok()?["token"].as_u64();
                }
            }
            self.unread.extend(self.stream.body.frame().await?.ok()?.into_data().unwrap_or_default());
        }
    }
}

pub(crate) async fn leaders(agent: &Agent, args: MembersArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Answered {
        roster: Option<Vec<String>>,
        leaders: Vec<Leader>,
    }
    #[derive(Deserialize)]
    struct Leader {
        name: String,
        node: String,
        token: u64,
    }
    let body = AdminRequest::get("/leaders").of(agent).await?.success()?;
    if args.json {
        return print(&(String::from_utf8_lossy(&body).into_owned() + "\n"));
    }
    let Answered { roster, leaders } = parsed(&body)?;
    let mut lines =
        vec![roster.map_or("this agent has no roster".into(), |voters| format!("roster: {}", voters.join(",")))];
    lines.extend(leaders.iter().map(|Leader { name, node, token }| format!("{name} is led by {node}, token {token}")));
    print(&lines.iter().map(|line| plain(line) + "\n").collect::<String>())
}

pub(crate) async fn roster(agent: &Agent, args: RosterArgs) -> Result<(), Failure> {
    let voters: Vec<&str> = args.roster.voters().iter().map(|voter| voter.as_str()).collect();
    AdminRequest::post("/roster", Some(json!({ "roster": voters }))).of(agent).await?.success()?;
    print(&format!(
        "{} comes into force when all its voters and a majority of the present ones have it; change --roster, too\n",
        args.roster
    ))
}
