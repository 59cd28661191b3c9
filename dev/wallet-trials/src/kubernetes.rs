//! The shipped manifests and their manual on a real kubelet. `cargo xtask suite kubernetes` starts the node, and runs this on it.
//!
//! Each scenario has a namespace of its own, and a copy of `deploy` in which it follows the manual.

mod agents;
mod certificates;
mod namespace;
mod neighbours;
mod node;
mod pod;
mod replicas;
mod service;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::containers::{DEPLOY, require};
use crate::{Failure, until};
use namespace::Namespace;
use node::Node;
use replicas::endure;

/// Between two looks at the pods, each of which starts `kubectl`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Scenarios mostly wait. The pods of any four request less than two cores, so the scheduler has room for them.
const SIDE_BY_SIDE: usize = 4;

#[derive(Args)]
pub(crate) struct Options {
    /// What to run [default: all]
    scenarios: Vec<Scenario>,
    /// Takes the manifests, the scripts and the manual from this directory, instead of `deploy`
    #[arg(long, value_name = "DIR", default_value = DEPLOY, hide_default_value = true)]
    deploy: PathBuf,
    /// Runs no scenario, but keeps the empty cluster and a database up until Ctrl-C
    #[arg(long, conflicts_with_all = ["scenarios", "deploy"])]
    keep: bool,
}

/// The longest come first, so that none runs alone at the end.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Scenario {
    /// Agents with certificates start while the absence of their name is cached
    FirstStart,
    /// A durable service's token is rotated
    RotateService,
    /// Agents from the plain manifests are killed, and their voters are replaced while a lock is held
    Voters,
    /// The agents' token is rotated while a lock is held
    Rotate,
    /// Agents with certificates are scaled down to one, which is restarted, and up again
    ScaleDown,
    /// Two namespaces get certificates in one directory, and their pods swap addresses
    OneDirectory,
    /// Two namespaces have copies of one token, and a pod gets the address of the other's lost pod
    CopiedToken,
    /// A durable service gets a new release, and a bad one that is undone
    Update,
    /// It goes from three replicas to five and to one
    Scale,
    /// A replica is evicted, one is deleted, and one is deleted by force
    Evict,
    /// A replica exhausts its memory limit
    Memory,
    /// The database is stopped, and started later
    Database,
}

/// A failure does not end the run, so that one run shows all failures.
pub(crate) async fn run(Options { scenarios, deploy, keep }: Options) -> Result<(), Failure> {
    let node = Node::find()?;
    let scenarios = match &scenarios[..] {
        [] if keep => return node.keep().await,
        [only] => return only.run_here(&node, &deploy).await,
        [] => Scenario::value_variants(),
        several => several,
    };
    let began = Instant::now();
    let runs = stream::iter(scenarios).map(|scenario| scenario.run_apart(&deploy));
    let failed: Vec<Option<String>> = runs.buffer_unordered(SIDE_BY_SIDE).try_collect().await?;
    let failed = Vec::from_iter(failed.into_iter().flatten()).join(" ");
    require(
        failed.is_empty(),
        format!("scenarios have failed; repeat them with `cargo xtask suite kubernetes -- {failed}`"),
    )?;
    println!("\nall {} scenarios have passed in {:.0?}", scenarios.len(), began.elapsed());
    Ok(())
}

impl Scenario {
    fn name(self) -> Result<String, Failure> {
        Ok(self.to_possible_value().ok_or("a scenario has no name")?.get_name().to_owned())
    }

    /// Runs it in a process of its own, so that its lines stay together. Returns its name if it has failed.
    async fn run_apart(self, deploy: &Path) -> Result<Option<String>, Failure> {
        let name = self.name()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["kubernetes", &name, "--deploy"]).arg(deploy).kill_on_drop(true);
        let ended = command.output().await?;
        print!("{}{}", String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
        Ok((!ended.status.success()).then_some(name))
    }

    async fn run_here(self, node: &Node, deploy: &Path) -> Result<(), Failure> {
        let (name, began) = (self.name()?, Instant::now());
        let namespace = Namespace::new(&name, deploy).await?;
        println!("\n--- {name}, in the namespace {}", namespace.name);
        let outcome = Box::pin(self.run(node, &namespace)).await;
        match outcome {
            Ok(()) => println!("{name} has passed in {:.0?}", began.elapsed()),
            Err(_) => println!("{}", namespace.describe().await),
        }
        let removed = namespace.remove().await;
        outcome.map_err(|error| format!("{name} has FAILED: {error}"))?;
        removed
    }

    async fn run(self, node: &Node, namespace: &Namespace) -> Result<(), Failure> {
        match self {
            Self::FirstStart => certificates::first_start(namespace).await,
            Self::ScaleDown => certificates::scale_down(namespace).await,
            Self::OneDirectory => neighbours::one_directory(namespace).await,
            Self::CopiedToken => neighbours::copied_token(namespace).await,
            Self::Rotate => agents::rotate(namespace).await,
            Self::Voters => agents::voters(namespace).await,
            Self::Scale => endure(node, namespace, service::scale).await,
            Self::Update => endure(node, namespace, service::update).await,
            Self::Evict => endure(node, namespace, service::evict).await,
            Self::Memory => endure(node, namespace, service::memory).await,
            Self::Database => endure(node, namespace, service::database).await,
            Self::RotateService => endure(node, namespace, service::rotate).await,
        }
    }
}

/// Like [`until`], for attempts that cost much CPU time.
async fn poll<T>(mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let slowly = async || {
        let outcome = attempt().await;
        if outcome.is_err() {
            sleep(POLL_INTERVAL).await;
        }
        outcome
    };
    until(slowly).await
}
