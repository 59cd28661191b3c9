//! The acts of the demo, and a record of which agent has reported what.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::spans::millis;
use rustix::process::Signal;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::child::{Agent, Heard};
use super::{Figures, LEAVE_TIMEOUT, MEET_TIMEOUT, NOTICE_TIMEOUT};
use crate::cli::DemoArgs;

/// Each member has this many observers, if there are enough members.
const OBSERVERS: usize = 10;

/// How long the demo waits for lifelines. Where TCP is blocked, they never come.
const LIFELINES_TIMEOUT: Duration = Duration::from_secs(5);

/// Lines of all agents that may wait to be read: 64 agents with a burst of 64 events.
const LINES_MAX: usize = 4_096;

pub(super) struct DemoRun {
    args: DemoArgs,
    pki: PathBuf,
    started: Instant,
    agents: Vec<Agent>,
    ledger: Ledger,
    heard: mpsc::Receiver<Heard>,
    sender: mpsc::Sender<Heard>,
}

/// Which agent has reported what about which node, and when the line was read.
#[derive(Default)]
struct Ledger {
    reports: Vec<(usize, String, String, Instant)>,
    /// The admin addresses of the agents.
    admins: Vec<SocketAddr>,
    /// Agents that may be declared failed.
    dead: BTreeSet<String>,
    /// Agents whose output may end.
    ending: BTreeSet<usize>,
    false_failures: Vec<String>,
    /// The finding of the kernel on the failed agent's machine, from the last report that has one.
    finding: Option<String>,
}

impl Ledger {
    fn note(&mut self, heard: &Heard, reporter: &str) {
        let text = |key: &str| heard.line[key].as_str().unwrap_or_default().to_owned();
        let (event, node) = (text("event"), text("node"));
        if event == "failed" && !self.dead.contains(&node) {
            self.false_failures.push(format!("{reporter} declared {node} failed, which was alive"));
        }
        if event == "failed" {
            self.finding = heard.line["evidence"]["finding"].as_str().map(str::to_owned).or(self.finding.take());
        }
        self.admins.extend(text("admin").parse::<SocketAddr>());
        self.reports.push((heard.agent, event, node, heard.at));
    }

    /// The earliest and the latest first report of `event` about `node` among `reporters`; `None` until all have
    /// reported it.
    fn report_span(&self, reporters: &BTreeSet<usize>, event: &str, node: &str) -> Option<(Instant, Instant)> {
        let first = |reporter: &usize| {
            let is_wanted = |r: &&(usize, String, String, Instant)| r.0 == *reporter && r.1 == event && r.2 == node;
            self.reports.iter().find(is_wanted).map(|report| report.3)
        };
        let times: Vec<Instant> = reporters.iter().map(first).collect::<Option<_>>()?;
        Some((*times.iter().min()?, *times.iter().max()?))
    }
}

/// Why the detection took as long as it did.
fn why(finding: Option<&str>) -> &'static str {
    match finding {
        Some("process_ended") => {
            "why so soon: its kernel closed its connections and refuses new ones, so it is dead and not paused"
        }
        Some("process_hangs") => {
            "why so late: its kernel still answers for it, so it may be a pause, and pauses of up to 5 s are tolerated"
        }
        _ => "no response from its kernel: a silent member gets the full failure timeout",
    }
}

impl DemoRun {
    pub(super) fn new(args: DemoArgs, pki: PathBuf) -> Self {
        let (sender, heard) = mpsc::channel(LINES_MAX);
        let started = Instant::now();
        Self { args, pki, started, agents: Vec::new(), ledger: Ledger::default(), heard, sender }
    }

    pub(super) fn pki(&self) -> &Path {
        &self.pki
    }

    /// Writes a line of the timeline.
    pub(super) fn say(&self, what: &str) {
        let line = format!("{:7.3} s  {what}\n", self.started.elapsed().as_secs_f64());
        // The demo goes on if the timeline cannot be written.
        let _ = match self.args.json {
            true => std::io::stderr().write_all(line.as_bytes()),
            false => std::io::stdout().write_all(line.as_bytes()),
        };
    }

    pub(super) async fn play(&mut self) -> Result<Figures, Failure> {
        let nodes = self.args.nodes;
        let mut figures = Figures { demo: "ok", nodes, ..Figures::default() };
        figures.joined_ms = self.meet(nodes).await?;
        (figures.failed_first_ms, figures.failed_all_ms) = self.fail_one().await?;
        figures.finding = self.ledger.finding.clone();
        figures.left_all_ms = self.leave_one().await?;
        if !self.args.keep {
            self.close_down().await?;
        }
        figures.false_failures = self.ledger.false_failures.len() as u64;
        match self.ledger.false_failures.first() {
            None => Ok(figures),
            Some(first) => Err(Failure::new(format!("{} false failures; the first: {first}", figures.false_failures))),
        }
    }

    async fn meet(&mut self, nodes: u16) -> Result<u64, Failure> {
        self.say(&format!("starting {nodes} agents on 127.0.0.1"));
        self.started = Instant::now();
        self.start_agent(None)?;
        let (seed, page) = self.first_addresses().await?;
        let how_long = if self.args.keep { "for as long as they run" } else { "if you keep them running with --keep" };
        self.say(&format!("watch them at {page} {how_long}"));
        for _ in 1..nodes {
            self.start_agent(Some(&seed))?;
        }
        let everybody: BTreeSet<usize> = (0..self.agents.len()).collect();
        let mut last = self.started;
        for place in 0..self.agents.len() {
            let others: BTreeSet<usize> = everybody.iter().copied().filter(|other| *other != place).collect();
            let name = self.agents[place].name.clone();
            let met = self.await_reports(&others, "joined", &name, MEET_TIMEOUT).await?;
            last = last.max(met.1);
        }
        let took = millis(last - self.started);
        self.say(&format!("everybody knows everybody, after {took} ms"));
        Ok(took)
    }

    fn start_agent(&mut self, join: Option<&str>) -> Result<(), Failure> {
        let place = self.agents.len();
        let name = format!("n{}", place + 1);
        self.agents.push(Agent::start(place, name, &self.pki, join, self.sender.clone())?);
        Ok(())
    }

    /// The address to join the first agent at, and that of its status page.
    async fn first_addresses(&mut self) -> Result<(String, String), Failure> {
        let heard = self.next_line(Instant::now() + MEET_TIMEOUT, "n1 to be ready").await?;
        match (heard.line["event"].as_str(), heard.line["bind"].as_str(), heard.line["admin"].as_str()) {
            (Some("ready"), Some(bind), Some(admin)) => Ok((bind.to_owned(), format!("http://{admin}/"))),
            _ => Err(Failure::new(format!("n1 said {} instead of being ready", heard.line))),
        }
    }

    /// Keeps the remaining agents running. Never returns.
    pub(super) async fn keep(&mut self) {
        self.say("the others go on until you press Ctrl-C");
        // Reads their output, so that they neither block nor count lines as lost.
        while self.heard.recv().await.is_some() {}
    }

    /// Waits until every observer holds a lifeline to each of its subjects: without one, it notices only silence.
    async fn await_lifelines(&self) -> Result<(), Failure> {
        let wanted = self.agents.len() * (self.agents.len() - 1).min(OBSERVERS);
        let deadline = Instant::now() + LIFELINES_TIMEOUT;
        let mut polls = tokio::time::interval(Duration::from_millis(20));
        while Instant::now() < deadline {
            polls.tick().await;
            let mut held = 0;
            for admin in &self.ledger.admins {
                held += crate::client::lifelines(*admin).await?;
            }
            if held >= wanted as u64 {
                break;
            }
        }
        Ok(())
    }

    async fn fail_one(&mut self) -> Result<(u64, u64), Failure> {
        let place = self.agents.len() - 1;
        let name = self.agents[place].name.clone();
        self.await_lifelines().await?;
        self.ledger.dead.insert(name.clone());
        self.ledger.ending.insert(place);
        let (what, signal) = match self.args.hang {
            true => ("stopping {name} for ever (SIGSTOP)", Signal::STOP),
            false => ("killing {name} (SIGKILL)", Signal::KILL),
        };
        self.say(&what.replace("{name}", &name));
        let killed = Instant::now();
        self.agents[place].signal(signal);
        let survivors: BTreeSet<usize> = (0..place).collect();
        let (first, last) = self.await_reports(&survivors, "failed", &name, NOTICE_TIMEOUT).await?;
        let (first, last) = (millis(first - killed), millis(last - killed));
        self.say(&format!("{name} is reported failed by the first after {first} ms, by all after {last} ms"));
        self.say(why(self.ledger.finding.as_deref()));
        if self.args.hang {
            // A stopped agent would delay the end of the demo.
            self.agents[place].signal(Signal::KILL);
        }
        Ok((first, last))
    }

    async fn leave_one(&mut self) -> Result<u64, Failure> {
        let place = self.agents.len() - 2;
        let name = self.agents[place].name.clone();
        self.say(&format!("telling {name} to leave (SIGTERM)"));
        self.ledger.ending.insert(place);
        let asked_at = Instant::now();
        self.agents[place].signal(Signal::TERM);
        let others: BTreeSet<usize> = (0..place).collect();
        let (_, last) = self.await_reports(&others, "left", &name, LEAVE_TIMEOUT).await?;
        let took = millis(last - asked_at);
        self.agents[place].wait(LEAVE_TIMEOUT).await.map_err(Failure::new)?;
        self.say(&format!("{name} left and ended; everybody saw it after {took} ms"));
        Ok(took)
    }

    /// Stops the remaining agents and reads the rest of their output.
    pub(super) async fn close_down(&mut self) -> Result<(), Failure> {
        let rest = self.agents.len() - 2;
        self.say(&format!("stopping the other {rest}"));
        self.agents[..rest].iter().for_each(|agent| agent.signal(Signal::TERM));
        for agent in &mut self.agents[..rest] {
            agent.wait(LEAVE_TIMEOUT).await.map_err(Failure::new)?;
        }
        while let Ok(heard) = self.heard.try_recv() {
            self.note(&heard);
        }
        Ok(())
    }

    async fn await_reports(
        &mut self,
        reporters: &BTreeSet<usize>,
        event: &str,
        node: &str,
        timeout: Duration,
    ) -> Result<(Instant, Instant), Failure> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(times) = self.ledger.report_span(reporters, event, node) {
                return Ok(times);
            }
            self.next_line(deadline, &format!("everybody to report {node} {event}")).await?;
        }
    }

    async fn next_line(&mut self, deadline: Instant, waiting_for: &str) -> Result<Heard, Failure> {
        let heard = tokio::time::timeout_at(deadline, self.heard.recv()).await;
        let heard = heard.map_err(|_elapsed| Failure::new(format!("timed out waiting for {waiting_for}")))?;
        let heard = heard.ok_or_else(|| Failure::new("all agents have exited"))?;
        self.note(&heard);
        if heard.line == Value::Null && !self.ledger.ending.contains(&heard.agent) {
            return Err(Failure::new(format!("{} ended early", self.agents[heard.agent].name)));
        }
        Ok(heard)
    }

    fn note(&mut self, heard: &Heard) {
        let reporter = self.agents[heard.agent].name.clone();
        self.ledger.note(heard, &reporter);
    }

    /// Kills every agent that is still running.
    pub(super) async fn kill_all(&mut self) {
        for agent in &mut self.agents {
            agent.signal(Signal::KILL);
            // Killed on purpose, so the exit code does not matter.
            let _ = agent.wait(Duration::from_secs(2)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_counts_each_agents_first_report_and_finds_false_failures() {
        let (mut ledger, start) = (Ledger { dead: ["x".to_owned()].into(), ..Ledger::default() }, Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let lines = [
            (0, "joined", "x"),
            (1, "failed", "y"),
            (0, "failed", "x"),
            (1, "failed", "x"),
            (0, "failed", "x"),
            (2, "joined", "x"),
        ];
        for (second, (agent, event, node)) in (0..).zip(lines) {
            let line = serde_json::json!({ "event": event, "node": node, "evidence": { "finding": event } });
            ledger.note(&Heard { agent, line, at: at(second) }, "r");
        }
        assert_eq!(ledger.report_span(&[0, 1].into(), "failed", "x"), Some((at(2), at(3))));
        assert_eq!(ledger.report_span(&[0, 2].into(), "failed", "x"), None);
        assert_eq!(ledger.false_failures, ["r declared y failed, which was alive"]);
        assert_eq!(ledger.finding.as_deref(), Some("failed"));
    }

    #[test]
    fn each_finding_has_its_explanation() {
        assert!(why(Some("process_ended")).contains("dead and not paused"));
        assert!(why(Some("process_hangs")).contains("may be a pause"));
        assert!(why(None).contains("no response from its kernel"));
    }
}
