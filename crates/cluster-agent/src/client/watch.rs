//! `cluster watch`: runs a command with the members or the keys, at first and after each change.
//!
//! The agent's stream only says when to look. The command always gets a whole answer, which the agent refuses while it
//! cannot speak for the other members. So an agent that restarts never shows the command an empty cluster.
//!
//! Changes during a run lead to one more run. A background process that the command starts can read the list from its
//! standard input until the next run begins. If the command cannot be started, `cluster watch` exits with 1.

use std::convert::Infallible;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::signals::Stop;
use http_body_util::BodyExt as _;
use serde_json::{Map, Value};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::ask::{AdminRequest, Streaming, with_query};
use super::{Agent, parsed};
use crate::cli::WatchArgs;

/// Changes within this time lead to one run.
const SETTLE: Duration = Duration::from_millis(100);

/// The pause after the agent or the command has failed.
const RETRY: Duration = Duration::from_secs(1);

/// A command that runs for this long is named in a warning, and again after pauses that double.
const SLOW_RUN: Duration = Duration::from_secs(10);

/// A long answer waits for its turn behind those of other readers.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The fields of a member that change while nothing happens to it.
const VOLATILE: [&str; 5] = ["for_ms", "rtt_us", "incarnation", "meta_arrived", "why"];

pub(crate) async fn watch(agent: &Agent, args: WatchArgs) -> Result<(), Failure> {
    let mut stop = Stop::listen()?;
    let mut watcher = Watcher::new(agent, args)?;
    tokio::select! {
        biased;
        () = stop.asked() => {}
        failure = watcher.run() => return Err(failure),
    }
    // The command may finish, unless a second signal comes.
    if let Some(running) = &mut watcher.running {
        tokio::select! {
            biased;
            () = stop.asked() => {
                // Killed before its input is closed, so that it never takes a part for the whole.
                let _ = running.kill().await;
            }
            _ = running.wait() => {}
        }
    }
    Ok(())
}

struct Watcher<'a> {
    agent: &'a Agent,
    changes_path: String,
    list_path: String,
    command: Command,
    running: Option<Child>,
    /// Writes the input until the next run. The command may leave it to a daemon, which may never read it.
    writer: JoinSet<io::Result<()>>,
    /// The list that the command has last handled with success.
    handled: Option<Vec<Map<String, Value>>>,
    /// The last warning, which is not repeated.
    warning: String,
}

enum Interruption {
    Temporary(Failure),
    Fatal(Failure),
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Self::Temporary(failure)
    }
}

impl<'a> Watcher<'a> {
    fn new(agent: &'a Agent, args: WatchArgs) -> Result<Self, Failure> {
        let (changes_path, list_path) = if args.prefix.is_some() {
            let query = [("prefix", args.prefix)];
            (with_query("/kv/watch", &query), with_query("/kv", &query))
        } else {
            let query = [("complete", Some("true".to_owned())), ("meta", args.filter.pair())];
            ("/events".to_owned(), with_query("/members", &query))
        };
        let (program, arguments) =
            args.command.split_first().ok_or_else(|| Failure::usage("the command is missing"))?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::piped()).kill_on_drop(true);
        Ok(Self {
            agent,
            changes_path,
            list_path,
            command,
            running: None,
            writer: JoinSet::new(),
            handled: None,
            warning: String::new(),
        })
    }

    async fn run(&mut self) -> Failure {
        loop {
            match self.follow().await {
                Err(Interruption::Fatal(failure)) => return failure,
                Err(Interruption::Temporary(failure)) => {
                    if std::mem::replace(&mut self.warning, failure.to_string()) != self.warning {
                        tracing::warn!(%failure, "trying again every second");
                    }
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn follow(&mut self) -> Result<Infallible, Interruption> {
        // Opened before the first look, so that no change falls between the two.
        let mut changes = AdminRequest::get(&self.changes_path).stream(self.agent).await?;
        loop {
            let body = AdminRequest::get(&self.list_path).with_timeout(READ_TIMEOUT).of(self.agent).await?.success()?;
            let mut list: Vec<Map<String, Value>> = parsed(&body)?;
            list.iter_mut().for_each(|item| item.retain(|field, _| !VOLATILE.contains(&field.as_str())));
            if self.handled.as_ref() != Some(&list) {
                // A run that fails may have done half of its work, so the next one is due whatever the list is then.
                self.handled = None;
                self.run_command([&body[..], b"\n"].concat()).await?;
                self.handled = Some(list);
            }
            self.warning.clear();
            next_change(&mut changes).await.ok_or_else(|| self.agent.stopped_or_isolated())?;
        }
    }

    async fn run_command(&mut self, input: Vec<u8>) -> Result<(), Interruption> {
        let program = self.command.as_std().get_program().display().to_string();
        let fatal = |e| Interruption::Fatal(Failure::new(format!("{program} cannot be run: {e}")));
        self.writer.shutdown().await;
        let child = self.running.insert(self.command.spawn().map_err(fatal)?);
        if let Some(mut stdin) = child.stdin.take() {
            self.writer.spawn(async move { stdin.write_all(&input).await });
        }
        let mut pause = SLOW_RUN;
        let began = Instant::now();
        let status = loop {
            if let Ok(status) = tokio::time::timeout(pause, child.wait()).await {
                break status.map_err(fatal)?;
            }
            let seconds = began.elapsed().as_secs();
            tracing::warn!(pid = child.id(), "{program} has run for {seconds} s, and changes wait until it ends");
            pause *= 2;
        };
        self.running = None;
        if status.success() { Ok(()) } else { Err(Failure::new(format!("{program} has failed ({status})")).into()) }
    }
}

/// `None` when the stream has ended.
async fn next_change(changes: &mut Streaming) -> Option<()> {
    // A keep-alive is an empty comment.
    while changes.body.frame().await?.ok()?.data_ref().is_some_and(|data| data.trim_ascii() == b":") {}
    let drain = async { while let Some(Ok(_)) = changes.body.frame().await {} };
    tokio::time::timeout(SETTLE, drain).await.is_err().then_some(())
}
