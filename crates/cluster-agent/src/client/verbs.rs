//! The commands that change a running agent, and `cluster debug`.

use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_admin::internal::reload::Reloaded;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::ask::{AdminRequest, Answer};
use super::{Agent, DOCTOR_TIMEOUT, parsed, print};
use crate::cli::{BroadcastArgs, DebugArgs, ForgetArgs, JoinArgs, LogArgs, MetaArgs};

/// How long a join takes if no seed answers, including name resolution.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn join(agent: &Agent, args: JoinArgs) -> Result<(), Failure> {
    let seeds: Vec<String> = args.seeds.iter().map(ToString::to_string).collect();
    let ask = AdminRequest::post("/join", Some(json!({ "seeds": seeds }))).with_timeout(JOIN_TIMEOUT);
    let response: Value = parsed(&ask.of(agent).await?.success()?)?;
    print(&format!("joined through {}\n", response["through"].as_str().unwrap_or("a member")))
}

pub(crate) async fn forget(agent: &Agent, args: ForgetArgs) -> Result<(), Failure> {
    let payload = json!({ "node": args.node.as_str() });
    AdminRequest::post("/forget", Some(payload)).of(agent).await?.success()?;
    print(&format!("{} is forgotten; the others hear of it within half a minute\n", args.node))
}

pub(crate) async fn meta(agent: &Agent, args: MetaArgs) -> Result<(), Failure> {
    let set = args.set.into_iter().map(|(key, value)| (key, Value::from(value)));
    let unset = args.unset.into_iter().map(|key| (key, Value::Null));
    let changes: serde_json::Map<String, Value> = set.chain(unset).collect();
    let body = AdminRequest::post("/meta", Some(json!({ "meta": changes }))).of(agent).await?.success()?;
    let all: serde_json::Map<String, Value> = parsed(&body)?;
    let lines: String =
        all.iter().map(|(key, value)| plain(&format!("{key}={}", value.as_str().unwrap_or_default())) + "\n").collect();
    print(&lines)
}

pub(crate) async fn broadcast(agent: &Agent, args: BroadcastArgs) -> Result<(), Failure> {
    let payload = json!({ "text": args.text });
    AdminRequest::post("/broadcast", Some(payload)).of(agent).await?.success()?;
    print("broadcast to all members (no acknowledgements expected)\n")
}

pub(crate) async fn log(agent: &Agent, args: LogArgs) -> Result<(), Failure> {
    let payload = json!({ "levels": args.levels });
    AdminRequest::post("/log", Some(payload)).of(agent).await?.success()?;
    print(&format!("the log level is {} until the agent exits\n", args.levels))
}

pub(crate) async fn reload(agent: &Agent) -> Result<(), Failure> {
    let reloaded: Reloaded = parsed(&AdminRequest::post("/reload", None).of(agent).await?.success()?)?;
    print(if reloaded.new { "reloaded: the changes are in effect\n" } else { "reloaded: no changes\n" })?;
    reloaded.lines().try_for_each(|line| print(&(plain(&line) + "\n")))
}

/// The routes that a debug bundle saves, and their files. The doctor comes last, because it causes events itself.
const BUNDLE: [(&str, &str); 7] = [
    ("/healthz", "health.json"),
    ("/metrics", "metrics.txt"),
    ("/leaders", "leaders.json"),
    ("/debug/settings", "settings.txt"),
    ("/debug/events", "events.jsonl"),
    ("/debug/log", "log.txt"),
    ("/doctor", "doctor.json"),
];

/// Saves each response of the agent in a file of its own.
pub(crate) async fn debug(agent: &Agent, args: DebugArgs) -> Result<(), Failure> {
    let dir = &args.dir;
    let failed = |e: std::io::Error| Failure::new(format!("{}: {e}", dir.display()));
    std::fs::create_dir_all(dir).map_err(failed)?;
    let members = AdminRequest::get("/members").of(agent).await?.success()?;
    let all: Vec<Value> = parsed(&members)?;
    std::fs::write(dir.join("members.json"), &members).map_err(failed)?;
    std::fs::write(dir.join("version-of-command.txt"), concat!(env!("CARGO_PKG_VERSION"), "\n")).map_err(failed)?;
    // A missing response may be the problem itself, so its error is saved in its place.
    let mut unanswered = 0;
    let mut keep = async |ask: AdminRequest, file: std::path::PathBuf| {
        let (bytes, is_there) = match ask.of(agent).await {
            Ok(Answer { status: StatusCode::FORBIDDEN, .. }) => {
                tracing::warn!(file = %file.display(), "left out, because only operators may read it: ask at the agent's socket");
                return Ok(true);
            }
            Ok(Answer { body, .. }) => (body.to_vec(), true),
            Err(failure) => (format!("{failure}\n").into_bytes(), false),
        };
        unanswered += usize::from(!is_there);
        std::fs::write(file, bytes).map_err(failed).map(|()| is_there)
    };
    for (path, file) in BUNDLE {
        keep(AdminRequest::get(path).with_timeout(DOCTOR_TIMEOUT), dir.join(file)).await?;
    }
    let explained = dir.join("explained");
    std::fs::create_dir_all(&explained).map_err(failed)?;
    for node in all.iter().filter_map(|member| member["node"].as_str()) {
        // An agent that does not explain one member will not explain the next one, either.
        if !keep(AdminRequest::get(format!("/explain/{node}")), explained.join(format!("{node}.json"))).await? {
            break;
        }
    }
    if unanswered > 0 {
        return Err(Failure::new(format!(
            "{}: the agent left {unanswered} requests unanswered; the files say which",
            dir.display()
        )));
    }
    print(&format!("{}: {} members, as this agent sees them\n", dir.display(), all.len()))
}
