//! A Compose project with a random name. Dropping it removes its containers, networks and volumes, and nothing else.

use std::path::Path;
use std::process::Command;

use cluster_manager::Token;
use outside_tools::processes::PATIENCE;

use super::container::Container;
use super::require;
use crate::Failure;
use crate::containers::{DEPLOY, commands_of_manual, output};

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
        output(command, PATIENCE).await
    }

    /// Starts the database, and prepares it with the manual's command for a first deployment.
    pub(super) async fn init(&self) -> Result<(), Failure> {
        let block = commands_of_manual(Path::new(DEPLOY), "With Compose", 0)?;
        let line =
            block.lines().find(|line| line.contains(" init")).ok_or("deploy/README.md lacks `init` for Compose")?;
        self.shell(line, &[]).await.map(drop)
    }

    /// Runs the first block of commands below this heading of the manual, on this project's files.
    pub(super) async fn follow_manual(&self, heading: &str, variables: &[(&str, &str)]) -> Result<String, Failure> {
        self.shell(&commands_of_manual(Path::new(DEPLOY), heading, 0)?, variables).await
    }

    async fn shell(&self, commands: &str, variables: &[(&str, &str)]) -> Result<String, Failure> {
        let mut command = self.command("sh");
        command.args(["-ec", &without_project(commands)?]).envs(variables.iter().copied());
        output(command, PATIENCE).await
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
    output(command, PATIENCE).await
}
