//! `cluster shards`, `cluster drain` and `cluster undrain`.

use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_manager::health::ProblemKind;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::ask::{AdminRequest, with_query};
use super::table::aligned;
use super::{Agent, parsed, print};
use crate::cli::{DrainArgs, ShardsArgs};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct Group {
    name: String,
    count: usize,
    unowned: Vec<u32>,
    members: Vec<Member>,
    diagnosis: Vec<Problem>,
    key: Option<Place>,
}

#[derive(Deserialize)]
struct Member {
    node: String,
    weight: u32,
    drained: bool,
    shards: Vec<u32>,
    moves: u64,
    problem: Option<String>,
}

#[derive(Deserialize)]
struct Problem {
    kind: String,
    text: String,
}

#[derive(Deserialize)]
struct Place {
    shard: u32,
    owner: Option<String>,
}

pub(crate) async fn shards(agent: &Agent, mut args: ShardsArgs) -> Result<(), Failure> {
    super::unquote_keys(&mut args.shard_key, args.quoted);
    let in_detail = args.group.is_some();
    let path = with_query("/shards", &[("group", args.group), ("key", args.shard_key)]);
    let body = AdminRequest::get(path).of(agent).await?.success()?;
    let groups: Vec<Group> = parsed(&body)?;
    if args.json {
        print(&(String::from_utf8_lossy(&body) + "\n"))?;
    } else if groups.is_empty() {
        print("no member serves shards\n")?;
    } else {
        print(&Vec::from_iter(groups.iter().map(|group| group.text(in_detail))).join("\n"))?;
    }
    match groups.first().and_then(|group| group.key.as_ref()) {
        Some(Place { owner: None, .. }) => Err(Failure::new("the key has no owner")),
        _ => Ok(()),
    }
}

impl Group {
    fn text(&self, in_detail: bool) -> String {
        let name = plain(&self.name);
        match &self.key {
            Some(Place { shard, owner: Some(owner) }) => {
                format!("shard {shard} of {name} is served by {}\n", plain(owner))
            }
            Some(Place { shard, owner: None }) => format!("shard {shard} of {name} has no owner\n{}", self.problems()),
            None => {
                let mut text = format!("{name}: {} shards, {} without an owner\n", self.count, self.unowned.len());
                let mut rows = vec![["NODE", "STATE", "SHARDS", "WEIGHT", "MOVES"].map(str::to_owned)];
                rows.extend(self.members.iter().map(Member::cells));
                text.extend(aligned(&rows));
                if in_detail {
                    let owned = self.members.iter().map(|member| (member.node.as_str(), &member.shards));
                    for (owner, shards) in owned.chain([("no owner", &self.unowned)]) {
                        if !shards.is_empty() {
                            text += &format!("{}: {}\n", plain(owner), ranges(shards));
                        }
                    }
                }
                text + &self.problems()
            }
        }
    }

    fn problems(&self) -> String {
        let mut text = String::new();
        // That kind names one failing member, and all of them follow.
        for problem in self.diagnosis.iter().filter(|problem| problem.kind != ProblemKind::SHARDS_FAILING.as_str()) {
            text += &format!("  {}\n", plain(&problem.text));
        }
        for member in &self.members {
            if let Some(problem) = &member.problem {
                text += &format!("  {}: {}\n", plain(&member.node), plain(problem));
            }
        }
        text
    }
}

impl Member {
    fn cells(&self) -> [String; 5] {
        let state = match (self.drained, self.shards.is_empty()) {
            (true, true) => "drained",
            (true, false) => "draining",
            _ if self.problem.is_some() => "failing",
            (false, true) => "idle",
            (false, false) if self.weight == 0 => "handing over",
            (false, false) => "serving",
        };
        [
            plain(&self.node),
            state.to_owned(),
            self.shards.len().to_string(),
            self.weight.to_string(),
            self.moves.to_string(),
        ]
    }
}

/// As in `0-3 7 9-10`.
fn ranges(shards: &[u32]) -> String {
    let runs = shards.chunk_by(|a, b| a.checked_add(1) == Some(*b)).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    Vec::from_iter(runs).join(" ")
}

pub(crate) async fn drain(agent: &Agent, args: DrainArgs) -> Result<(), Failure> {
    let before = groups(agent).await?;
    let node = set_drained(agent, true).await?;
    let Some(wait) = args.wait else {
        return print(&format!("{node} is moving its shards to the other members: see `cluster shards`\n"));
    };
    let began = Instant::now();
    loop {
        let mut left = 0;
        for group in groups(agent).await? {
            // A shard whose state is still on its way has no owner.
            let known = before.iter().find(|former| former.name == group.name);
            let is_moving = |shard: &&u32| known.is_none_or(|former| former.unowned.binary_search(shard).is_err());
            if let Some(own) = group.members.iter().find(|member| member.node == node) {
                left += own.shards.len() + group.unowned.iter().filter(is_moving).count();
            }
        }
        if left == 0 {
            return print(&format!("{node} is drained\n"));
        }
        if began.elapsed() >= *wait {
            let advice = "the drain goes on; see `cluster shards`";
            return Err(Failure::new(format!("{left} shards have no new owner after {wait}: {advice}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(crate) async fn undrain(agent: &Agent) -> Result<(), Failure> {
    print(&format!("{} takes its share of the shards again\n", set_drained(agent, false).await?))
}

async fn groups(agent: &Agent) -> Result<Vec<Group>, Failure> {
    parsed(&AdminRequest::get("/shards").of(agent).await?.success()?)
}

/// Returns the member's name.
async fn set_drained(agent: &Agent, drained: bool) -> Result<String, Failure> {
    let body = AdminRequest::post("/drain", Some(json!({ "drained": drained }))).of(agent).await?.success()?;
    Ok(plain(parsed::<Value>(&body)?["node"].as_str().unwrap_or_default()))
}
