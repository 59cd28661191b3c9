//! `cluster leaders`, `cluster roster` and `cluster recover`.

use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::list;
use cluster_admin::internal::plain::plain;
use cluster_manager::NodeId;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::ask::AdminRequest;
use super::{Agent, parsed, print};
use crate::cli::{MembersArgs, RecoverArgs, RosterArgs};

/// A recovery waits out the longest lease, which only the agent knows.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The answer to `GET /leaders`.
#[derive(Default, Deserialize)]
pub(super) struct Leaders {
    roster: Option<Vec<String>>,
    voters: Vec<String>,
    quorum: Option<Quorum>,
    leaders: Vec<Leader>,
}

#[derive(Deserialize)]
struct Quorum {
    in_force: Option<Vec<String>>,
    answering: Vec<String>,
    missing: Vec<String>,
}

#[derive(Deserialize)]
struct Leader {
    name: String,
    node: String,
    token: u64,
}

impl Leaders {
    pub(super) async fn of(agent: &Agent) -> Result<Self, Failure> {
        parsed(&AdminRequest::get("/leaders").of(agent).await?.success()?)
    }

    pub(super) fn holder_of(&self, name: &str) -> Option<&str> {
        self.leaders.iter().find(|leader| leader.name == name).map(|leader| leader.node.as_str())
    }

    /// Names the missing voters, if the others are too few.
    pub(super) fn lost_majority(&self) -> Option<String> {
        let Quorum { in_force, answering, missing } = self.quorum.as_ref().filter(|it| !it.missing.is_empty())?;
        let is_lost = in_force.is_none() || answering.len() <= missing.len();
        is_lost.then(|| format!("too few voters answer; missing: {}", missing.join(",")))
    }

    /// What a wait at the agent `own` has reached, or why it goes on. Only a voter knows first-hand who votes.
    fn check_roster(&self, own: &str, named: Option<&[String]>) -> Result<String, String> {
        let no_voter = || format!("{own} cannot tell who votes: ask a voter");
        let unfinished = || self.roster_lines().join("; ");
        let Quorum { in_force, missing, .. } = self.quorum.as_ref().ok_or_else(no_voter)?;
        let wanted = named.or(self.roster.as_deref());
        let roster =
            in_force.as_deref().filter(|it| wanted.is_none_or(|wanted| wanted == *it)).ok_or_else(unfinished)?;
        let reached = format!("{} is in force", roster.join(","));
        if !roster.iter().any(|voter| voter == own) {
            return if named.is_some() { Ok(reached) } else { Err(no_voter()) };
        }
        if missing.is_empty() { Ok(reached + ", and all its voters vote") } else { Err(unfinished()) }
    }

    fn roster_lines(&self) -> Vec<String> {
        let given = self.roster.as_ref().map(|voters| format!("this agent was given the roster {}", voters.join(",")));
        let Some(Quorum { in_force, missing, .. }) = &self.quorum else {
            let voters = if self.voters.is_empty() { "none".into() } else { self.voters.join(",") };
            return vec![
                given.unwrap_or_else(|| format!("this agent has no roster; live voters that it knows: {voters}")),
            ];
        };
        let mut lines =
            vec![in_force.as_ref().map_or("no roster is in force".into(), |it| format!("roster: {}", it.join(",")))];
        lines.extend(given.filter(|_| self.roster != *in_force).map(|given| given + ", which is not in force"));
        if !missing.is_empty() {
            lines.push(self.lost_majority().unwrap_or_else(|| format!("missing: {}", missing.join(","))));
        }
        lines
    }
}

pub(crate) async fn leaders(agent: &Agent, args: MembersArgs) -> Result<(), Failure> {
    let body = AdminRequest::get("/leaders").of(agent).await?.success()?;
    if args.json {
        return print(&(String::from_utf8_lossy(&body).into_owned() + "\n"));
    }
    let answer: Leaders = parsed(&body)?;
    let mut lines = answer.roster_lines();
    lines.extend(answer.leaders.iter().map(|it| format!("{} is led by {}, token {}", it.name, it.node, it.token)));
    print(&lines.iter().map(|line| plain(line) + "\n").collect::<String>())
}

pub(crate) async fn roster(agent: &Agent, args: RosterArgs) -> Result<(), Failure> {
    if let Some(roster) = &args.roster {
        AdminRequest::post("/roster", Some(json!({ "roster": names(roster.voters()) }))).of(agent).await?.success()?;
        for voter in roster.voters() {
            super::kv::warn_if_unknown(agent, voter).await;
        }
        if args.wait.is_none() {
            print(&format!(
                "{roster} comes into force when all its voters and a majority of the old roster have it; change --roster, too\n"
            ))?;
        }
    }
    let Some(limit) = args.wait else { return Ok(()) };
    let wanted = args.roster.map(|roster| names(roster.voters()));
    let began = Instant::now();
    loop {
        // An agent that does not answer may be starting.
        match poll_roster(agent, wanted.as_deref()).await {
            Ok(reached) => return print(&(plain(&reached) + "\n")),
            Err(why) if began.elapsed() >= *limit => {
                return Err(Failure::new(format!("the voters are not ready after {limit}: {why}")));
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

async fn poll_roster(agent: &Agent, named: Option<&[String]>) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Health {
        node: String,
        problems: Vec<String>,
    }
    let Health { node, problems } = parsed(&AdminRequest::get("/healthz").of(agent).await?.body)?;
    Leaders::of(agent).await?.check_roster(&node, named).map_err(|why| {
        let lines = std::iter::once(&why).chain(&problems).map(|line| plain(line));
        Failure::new(Vec::from_iter(lines).join("\n  "))
    })
}

fn names(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(NodeId::to_string).collect()
}

pub(crate) async fn recover(agent: &Agent, args: RecoverArgs) -> Result<(), Failure> {
    let body = json!({
        "roster": names(args.roster.voters()),
        "stopped": names(&list::all(args.stopped)),
        "token_floor": args.token_floor,
    });
    AdminRequest::post("/roster/recover", Some(body)).with_timeout(RECOVERY_TIMEOUT).of(agent).await?.success()?;
    print(&format!("{} is in force; change --roster on its voters, too\n", args.roster))
}
