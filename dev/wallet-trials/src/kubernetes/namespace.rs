//! A namespace with a random name, and the directory in which its user follows the manual.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use cluster_manager::Token;
use serde_json::Value;
use tempfile::TempDir;

use super::pod::Pod;
use super::{node, poll};
use crate::Failure;
use crate::containers::{commands_of_manual, output, require};

/// The longest command rolls a service out three times.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// The namespaces of the manual's examples.
const EXAMPLES: [&str; 2] = ["prod", "shop"];

/// A block of commands in the manual: its heading, and its index below that.
pub(super) type Block = (&'static str, usize);

pub(super) struct Namespace {
    pub(super) name: String,
    dir: Rc<TempDir>,
}

impl Namespace {
    /// The manual's commands create it.
    pub(super) async fn new(scenario: &str, deploy: &Path) -> Result<Self, Failure> {
        let dir = Rc::new(tempfile::tempdir()?);
        let mut copy = node::command("cp");
        copy.arg("-rH").arg(deploy).arg(dir.path().join("deploy"));
        output(copy, COMMAND_TIMEOUT).await?;
        Ok(Self { name: format!("{scenario}-{:.6}", Token::generate()?.fingerprint()), dir })
    }

    /// A second namespace, which is set up from the same directory, and removed with this one.
    pub(super) fn neighbour(&self) -> Self {
        Self { name: format!("{}-b", self.name), dir: Rc::clone(&self.dir) }
    }

    /// Runs the manual's commands, with this namespace for the example's.
    pub(super) async fn follow_manual(&self, block: Block) -> Result<String, Failure> {
        self.shell(&self.commands(block)?).await
    }

    pub(super) fn commands(&self, (heading, index): Block) -> Result<String, Failure> {
        let commands = commands_of_manual(&self.dir.path().join("deploy"), heading, index)?;
        Ok(EXAMPLES.iter().fold(commands, |commands, example| commands.replace(example, &self.name)))
    }

    pub(super) async fn shell(&self, script: &str) -> Result<String, Failure> {
        let mut command = node::command("bash");
        command.args(["-eo", "pipefail", "-c", script]).current_dir(self.dir.path());
        output(command, COMMAND_TIMEOUT).await
    }

    pub(super) async fn kubectl(&self, args: &str) -> Result<String, Failure> {
        self.shell(&format!("kubectl -n {} {args}", self.name)).await
    }

    /// Changes a file of the directory, as the manual tells its reader to.
    pub(super) fn edit(&self, file: &str, from: &str, to: &str) -> Result<(), Failure> {
        let path = self.dir.path().join(file);
        let text = fs::read_to_string(&path).map_err(|error| format!("{file}: {error}"))?;
        require(text.contains(from), format!("{file} lacks {from:?}"))?;
        Ok(fs::write(path, text.replace(from, to))?)
    }

    pub(super) fn edit_overlay(&self, from: &str, to: &str) -> Result<(), Failure> {
        self.edit(&format!("{}/kustomization.yaml", self.name), from, to)
    }

    pub(super) fn set_image(&self, manifest: &str) -> Result<(), Failure> {
        self.edit(&format!("deploy/kubernetes/{manifest}"), "image: cluster", "image: registry.example.org/cluster:1.0")
    }

    /// Those that have an address, in the order of their names.
    pub(super) async fn pods(&self) -> Result<Vec<Pod>, Failure> {
        let list: Value = serde_json::from_str(&self.kubectl("get pods -o json").await?)?;
        Ok(list["items"].as_array().into_iter().flatten().filter_map(Pod::read).collect())
    }

    pub(super) async fn pod(&self, name: &str) -> Result<Pod, Failure> {
        let pod = self.pods().await?.into_iter().find(|pod| pod.name == name);
        pod.ok_or_else(|| format!("{name} does not run").into())
    }

    /// Waits until there are exactly `count` pods, and all are ready.
    pub(super) async fn until_ready(&self, count: usize) -> Result<Vec<Pod>, Failure> {
        let are_ready = async || {
            let pods = self.pods().await?;
            let ready = pods.iter().filter(|pod| pod.is_ready).count();
            require(
                ready == count && pods.len() == count,
                format!("{ready} of {} pods are ready, not {count}", pods.len()),
            )?;
            Ok(pods)
        };
        poll(are_ready).await
    }

    /// The same, and until each of them knows exactly `count` live members.
    pub(super) async fn until_joined(&self, count: usize) -> Result<Vec<Pod>, Failure> {
        let pods = self.until_ready(count).await?;
        for pod in &pods {
            let knows_all = async || {
                let alive = pod.count_members("alive").await?;
                require(alive == count, format!("{} knows {alive} live members, not {count}", pod.name))
            };
            poll(knows_all).await?;
        }
        Ok(pods)
    }

    pub(super) async fn health(&self, pod: &Pod) -> Result<Value, Failure> {
        Ok(serde_json::from_str(&self.kubectl(&format!("exec {} -- cluster health --live --json", pod.name)).await?)?)
    }

    /// The verdicts of `failed` that an agent has printed.
    pub(super) async fn verdicts(&self, observer: &Pod) -> Result<Vec<Value>, Failure> {
        let log = self.kubectl(&format!("logs {}", observer.name)).await?;
        Ok(log.lines().flat_map(serde_json::from_str::<Value>).filter(|event| event["event"] == "failed").collect())
    }

    /// The pods and the ends of their logs, for a failure's report.
    pub(super) async fn describe(&self) -> String {
        let script = format!(
            "for name in {} {}; do kubectl -n $name get pods -o wide; kubectl -n $name logs -l app --prefix --tail 12; done 2>&1 || true",
            self.name,
            self.neighbour().name
        );
        self.shell(&script).await.unwrap_or_else(|error| error.to_string())
    }

    /// Its pods end while the next scenario starts.
    pub(super) async fn remove(self) -> Result<(), Failure> {
        let names = format!("{} {}", self.name, self.neighbour().name);
        self.kubectl(&format!("delete namespace {names} --ignore-not-found --wait=false")).await.map(drop)
    }
}
