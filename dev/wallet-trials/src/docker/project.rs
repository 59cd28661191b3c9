//! A Compose project with a random name. Dropping it removes its containers, networks and volumes, and nothing else.

use std::process::{Command, Stdio};

use cluster_manager::Token;
use outside_tools::processes::PATIENCE;
use tokio::time::timeout;

use super::container::Container;
use super::require;
use crate::Failure;

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");

pub(super) struct Project {
    pub(super) name: String,
    /// As `COMPOSE_FILE` lists them.
    files: String,
    token: String,
    password: String,
}

impl Project {
    pub(super) fn new(files: &[&str]) -> Result<Self, Failure> {
        let token = Token::generate()?;
        Ok(Self {
            name: format!("cluster-suite-{}", token.fingerprint()),
            files: Vec::from_iter(files.iter().map(|file| format!("{DEPLOY}/{file}.yaml"))).join(":"),
            token: token.reveal(),
            password: Token::generate()?.reveal(),
        })
    }

    pub(super) fn network(&self) -> String {
        format!("{}_default", self.name)
    }

    pub(super) async fn compose(&self, args: &[&str]) -> Result<String, Failure> {
        self.compose_with(&[], args).await
    }

    pub(super) async fn compose_with(&self, variables: &[(&str, &str)], args: &[&str]) -> Result<String, Failure> {
        let mut command = self.command("docker");
        command.arg("compose").args(args).envs(variables.iter().copied());
        output(command).await
    }

    /// Runs the first block of commands below this heading of the manual, on this project's files.
    pub(super) async fn follow_manual(&self, heading: &str, variables: &[(&str, &str)]) -> Result<String, Failure> {
        let manual = std::fs::read_to_string(format!("{DEPLOY}/README.md"))?;
        let section = manual.split(&format!("# {heading}\n")).nth(1);
        let block = section.and_then(|section| section.split("```sh").nth(1)?.split("```").next());
        let block = block.ok_or_else(|| format!("deploy/README.md has no commands below {heading:?}"))?;
        let mut command = self.command("sh");
        command.args(["-ec", &without_project(block)?]).envs(variables.iter().copied());
        output(command).await
    }

    /// The containers of these services that run and have a network.
    pub(super) async fn containers(&self, services: &[&str]) -> Result<Vec<Container>, Failure> {
        let own = format!("--filter=label=com.docker.compose.project={}", self.name);
        let ids = docker(&["ps", "--quiet", "--filter=status=running", &own]).await?;
        let mut containers = Container::inspect(&Vec::from_iter(ids.lines())).await?;
        containers.retain(|container| services.contains(&container.service.as_str()));
        Ok(containers)
    }

    pub(super) async fn container(&self, service: &str) -> Result<Container, Failure> {
        self.containers(&[service]).await?.pop().ok_or_else(|| format!("no container of {service} runs").into())
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.envs([
            ("COMPOSE_PROJECT_NAME", self.name.as_str()),
            ("COMPOSE_FILE", &self.files),
            ("CLUSTER_TOKEN", &self.token),
            ("DATABASE_PASSWORD", &self.password),
            ("IMAGE", "cluster-suite/wallet"),
            ("POSTGRES_IMAGE", "cluster-suite/postgres"),
        ]);
        command
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        let mut down = self.command("timeout");
        down.arg(PATIENCE.as_secs().to_string()).args(["docker", "compose", "down", "--volumes", "--timeout=0"]);
        if !down.output().is_ok_and(|output| output.status.success()) {
            println!("containers may be left: run `docker compose -p {} down --volumes`", self.name);
        }
    }
}

/// Leaves the choice of the project and its files to the variables, so that the commands touch no project of the user.
fn without_project(commands: &str) -> Result<String, Failure> {
    let commands = commands.replace(" -p cluster-wallet-demo -f deploy/compose/wallet.yaml ", " ");
    for word in commands.split_whitespace() {
        let chooses = ["-p", "--project", "-f", "--file", "COMPOSE_"].iter().any(|start| word.starts_with(*start));
        require(!chooses, format!("`{word}` in deploy/README.md could choose another project than the suite's"))?;
    }
    Ok(commands)
}

pub(super) async fn docker(args: &[&str]) -> Result<String, Failure> {
    let mut command = Command::new("docker");
    command.args(args);
    output(command).await
}

async fn output(command: Command) -> Result<String, Failure> {
    let line = format!("{} {:?}", command.get_program().display(), Vec::from_iter(command.get_args()));
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let child = command.spawn().map_err(|error| format!("{line} cannot be started: {error}"))?;
    let mut group = ProcessGroup(child.id());
    let output = timeout(PATIENCE, child.wait_with_output()).await;
    let output = output.map_err(|_elapsed| format!("{line} has not ended within {PATIENCE:?}"))??;
    group.0.take();
    require(output.status.success(), format!("{line} has failed: {}", String::from_utf8_lossy(&output.stderr)))?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Kills an abandoned command with its children, which could otherwise create containers after the project's removal.
struct ProcessGroup(Option<u32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            // It fails if the group has just ended.
            let _ = Command::new("sh").args(["-c", &format!("kill -s KILL -- -{id}")]).output();
        }
    }
}
