//! The commands that ask an agent.

mod agent;
mod ask;
mod durable;
mod kv;
mod layout;
mod lock;
mod members;
mod page;
mod roster;
mod shards;
mod table;
mod top;
mod verbs;
mod watch;

use std::io::Write;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use cluster_admin::internal::doctor::{Examination, Level};
use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::{plain, plain_lines};
use cluster_admin::internal::spans::millis;
use cluster_admin::internal::token::CAUTION;
use http_body_util::BodyExt;
use humantime::format_duration;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::{DoctorArgs, ExplainArgs, HealthArgs, LeaveArgs, MembersArgs, RequestArgs, SendArgs};
pub(crate) use agent::Agent;
use ask::{AdminRequest, Answer};
pub(crate) use durable::durable;
pub(crate) use kv::kv;
pub(crate) use layout::layout;
pub(crate) use lock::{become_command, delegate_to_watcher, lock};
pub(crate) use members::{owner, targets};
pub(crate) use page::page;
pub(crate) use roster::{leaders, recover, roster};
pub(crate) use shards::{drain, shards, undrain};
pub(crate) use top::top;
pub(crate) use verbs::{broadcast, debug, forget, join, log, meta, reload};
pub(crate) use watch::watch;

/// An agent with thousands of members asks them a few at a time.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn members(agent: &Agent, args: MembersArgs) -> Result<(), Failure> {
    let body = AdminRequest::get("/members").of(agent).await?.success()?;
    let output = if args.json { String::from_utf8_lossy(&body).into_owned() + "\n" } else { table::table(&body)? };
    print(&output)
}

pub(crate) async fn leave(agent: &Agent, args: LeaveArgs) -> Result<(), Failure> {
    let within = args.restart_within.map(|span| *span);
    let payload = within.map(|span| json!({ "restart_within_ms": millis(span) }));
    AdminRequest::post("/leave", payload).of(agent).await?.success()?;
    match within {
        None => print("the agent is leaving\n"),
        Some(span) => print(&format!("the agent is leaving, and expected back within {}\n", format_duration(span))),
    }
}

pub(crate) async fn explain(agent: &Agent, args: ExplainArgs) -> Result<(), Failure> {
    let body = AdminRequest::get(format!("/explain/{}", args.node)).of(agent).await?.success()?;
    if args.json {
        return print(&(String::from_utf8_lossy(&body).into_owned() + "\n"));
    }
    let explanation: Value = parsed(&body)?;
    print(&plain_lines(explanation["text"].as_str().unwrap_or_default()))
}

/// How many lifelines the agent at this loopback address holds.
#[cfg_attr(not(unix), expect(dead_code, reason = "only the demo asks"))]
pub(crate) async fn lifelines(admin: SocketAddr) -> Result<u64, Failure> {
    let health: Value = parsed(&AdminRequest::get("/healthz").of(&Agent::local(admin)).await?.body)?;
    Ok(health["lifelines"].as_u64().unwrap_or(0))
}

/// Succeeds if the node is ready or, with `--live`, if it is live.
pub(crate) async fn health(agent: &Agent, args: HealthArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Problem {
        kind: String,
        text: String,
    }
    #[derive(Deserialize)]
    struct Answered {
        live: bool,
        ready: bool,
        problems: Vec<String>,
        /// Empty at an address that hides the problems.
        diagnosis: Vec<Problem>,
        others: usize,
        lost: usize,
        tokens: Vec<String>,
        drained: bool,
    }
    let path = if args.live { "/healthz" } else { "/readyz" };
    let Answer { status, body } = AdminRequest::get(path).of(agent).await?;
    let response: Answered = parsed(&body)?;
    if args.json {
        print(&(String::from_utf8_lossy(&body).into_owned() + "\n"))?;
    } else {
        let state = match (response.live, response.ready) {
            (_, true) => "ready",
            (true, false) => "live, not ready",
            (false, false) => "not live",
        };
        let members = if response.others == 1 { "member" } else { "members" };
        let mut text = format!("{state}: {} other live {members}, {} failed\n", response.others, response.lost);
        for problem in &response.problems {
            let diagnosed = response.diagnosis.iter().find(|diagnosed| diagnosed.text == *problem);
            let kind = diagnosed.map(|diagnosed| format!(" [{}]", plain(&diagnosed.kind))).unwrap_or_default();
            text += &format!("  {}{kind}\n", plain(problem));
        }
        if response.drained {
            text += "it is drained of its shards, until `cluster undrain`\n";
        }
        response
            .tokens
            .iter()
            .for_each(|token| text += &format!("token {} is trusted by this node; {CAUTION}\n", plain(token)));
        print(&text)?;
    }
    if status.is_success() { Ok(()) } else { Err(Failure::new(if args.live { "not live" } else { "not ready" })) }
}

/// Succeeds if there is no problem.
pub(crate) async fn doctor(agent: &Agent, args: DoctorArgs) -> Result<ExitCode, Failure> {
    let route = if args.pairs { "/doctor/pairs" } else { "/doctor" };
    let body = AdminRequest::get(route).with_timeout(DOCTOR_TIMEOUT).of(agent).await?.success()?;
    let response: Examination = parsed(&body)?;
    if args.json {
        print(&(String::from_utf8_lossy(&body).into_owned() + "\n"))?;
    } else {
        let Examination { asked, answered, took_ms, findings, .. } = &response;
        let all_are_healthy = if findings.is_empty() { ": no problems found" } else { "" };
        let mut text =
            format!("{answered} of {asked} agents reported their status within {took_ms} ms{all_are_healthy}\n");
        if args.pairs {
            text += &format!("{} paths between them were tried\n", response.pairs.len());
        }
        findings.iter().for_each(|finding| text += &format!("{finding}\n"));
        print(&text)?;
    }
    let is_wrong = response.findings.iter().any(|finding| finding.level == Level::Problem);
    Ok(if is_wrong { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

pub(crate) async fn send(agent: &Agent, args: SendArgs) -> Result<(), Failure> {
    let payload = json!({
        "node": args.node.as_str(),
        "text": args.text,
        "priority": args.priority.as_str(),
        "timeout_ms": millis(args.timeout.into()),
    });
    let body =
        AdminRequest::post("/send", Some(payload)).with_timeout(args.timeout.into()).of(agent).await?.success()?;
    let response: Value = parsed(&body)?;
    print(&format!("{} to {}\n", response["outcome"].as_str().unwrap_or("sent"), args.node))
}

pub(crate) async fn request(agent: &Agent, args: RequestArgs) -> Result<(), Failure> {
    if let Some(text) = args.all {
        return request_all(agent, &text, args.timeout.into()).await;
    }
    let payload = json!({ "node": args.node, "text": args.text, "timeout_ms": millis(args.timeout.into()) });
    let body =
        AdminRequest::post("/request", Some(payload)).with_timeout(args.timeout.into()).of(agent).await?.success()?;
    let response: Value = parsed(&body)?;
    print(&format!("{}\n", plain_lines(response["reply"].as_str().unwrap_or_default())))
}

/// Succeeds if every member answers.
async fn request_all(agent: &Agent, text: &str, timeout: Duration) -> Result<(), Failure> {
    let ask = AdminRequest::post("/request/all", Some(json!({ "text": text, "timeout_ms": millis(timeout) })));
    let replies: Vec<Value> =
        parsed(&ask.with_timeout(timeout.saturating_add(DOCTOR_TIMEOUT)).of(agent).await?.success()?)?;
    for reply in &replies {
        let [node, text, error] = ["node", "reply", "error"].map(|field| reply[field].as_str().unwrap_or_default());
        let line = if error.is_empty() { format!("{node}: {text}") } else { format!("{node} did not answer: {error}") };
        print(&(plain(&line) + "\n"))?;
    }
    match replies.iter().filter(|reply| reply["error"].is_string()).count() {
        0 => Ok(()),
        silent => Err(Failure::new(format!("{silent} of {} members did not answer", replies.len()))),
    }
}

/// Prints events as they arrive, until the agent stops.
pub(crate) async fn events(agent: &Agent) -> Result<(), Failure> {
    print_stream(agent, "/events".to_owned()).await
}

/// Prints the data of server-sent events, a line each.
async fn print_stream(agent: &Agent, path: String) -> Result<(), Failure> {
    let mut stream = AdminRequest::get(path).stream(agent).await?;
    let mut waiting = Vec::new();
    while let Some(frame) = stream.body.frame().await {
        let frame = frame.map_err(|e| Failure::new(format!("the agent at {} went away: {e}", agent.at())))?;
        let Ok(bytes) = frame.into_data() else { continue };
        waiting.extend_from_slice(&bytes);
        while let Some(end) = waiting.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = waiting.drain(..=end).collect();
            if let Some(data) = line.strip_prefix(b"data: ") {
                print(&String::from_utf8_lossy(data))?;
            }
        }
    }
    Ok(())
}

fn parsed<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|e| Failure::new(format!("the agent's answer is not understood: {e}")))
}

fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// For people, beside an output that scripts may read.
fn note(line: &str) {
    // Nothing depends on it.
    let _ = writeln!(std::io::stderr(), "note: {line}");
}

/// Applies `--quoted` to the arguments that are keys.
fn unquote_keys<'a>(arguments: impl IntoIterator<Item = &'a mut String>, are_quoted: bool) {
    for argument in arguments {
        match crate::key_text::unquote(argument) {
            Some(key) if are_quoted => *argument = key,
            Some(_) => note("the quotes and escapes count as part of the key: add --quoted if it was printed so"),
            None => {}
        }
    }
}

fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|e| Failure::new(format!("standard output: {e}")))
}
