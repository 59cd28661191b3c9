//! `cargo xtask cluster start|stop`: a cluster on this machine to experiment with. It keeps running after the task
//! ends.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::ClusterTask;
use crate::shell::{output, run as shell, text_of};
use crate::{Outcome, interrupt};

/// How long the agents may take to find each other, and to leave.
const TIMEOUT: Duration = Duration::from_secs(30);
const LEAVE: Duration = Duration::from_secs(10);
/// The distance between a node's port and that of its admin address.
const ADMIN_ABOVE: u16 = 100;

/// A started agent.
#[derive(Debug, Serialize, Deserialize)]
struct Started {
    name: String,
    id: i32,
    admin: String,
}

pub(crate) fn run(root: &Path, task: &ClusterTask) -> Outcome {
    let place = Place::new(root);
    match *task {
        ClusterTask::Start { nodes, ports, as_built } => place.start((!as_built).then_some(root), nodes, ports),
        ClusterTask::Stop => place.stop(),
    }
}

/// Three agents of this program.
pub(crate) fn start_and_stop(root: &Path, program: PathBuf, ports: u16) -> Outcome {
    let place = Place { program, ..Place::new(root) };
    // Stops the agents even if the start failed.
    place.start(None, 3, ports).and(place.stop())
}

/// The directory of the cluster's keys, logs and process list.
#[derive(Debug)]
struct Place {
    dir: PathBuf,
    program: PathBuf,
}

impl Place {
    fn new(root: &Path) -> Self {
        let target = crate::target(root);
        Self { dir: target.join("cluster"), program: target.join("release/cluster") }
    }

    fn list(&self) -> PathBuf {
        self.dir.join("agents.json")
    }

    /// `built_in`: where to build the agent first.
    fn start(&self, built_in: Option<&Path>, nodes: u16, ports: u16) -> Outcome {
        interrupt::listen()?;
        if ports.checked_add(nodes).and_then(|end| end.checked_add(ADMIN_ABOVE)).is_none() || ports == 0 {
            return Err(format!("--ports {ports}: there is no room for {nodes} ports and their admin ports above it"));
        }
        let running: Vec<Started> = self.read()?.into_iter().filter(|agent| self.is_ours(agent)).collect();
        if !running.is_empty() {
            return Err(format!("{} agents are running: `cargo xtask cluster stop` ends them", running.len()));
        }
        if let Some(root) = built_in {
            shell(root, "cargo", &["build", "--release", "--quiet", "--package", "cluster-agent"])?;
        }
        let told = |e: std::io::Error| format!("{}: {e}", self.dir.display());
        if self.dir.exists() {
            std::fs::remove_dir_all(&self.dir).map_err(told)?;
        }
        std::fs::create_dir_all(&self.dir).map_err(told)?;
        let pki = self.dir.join("pki");
        output(&self.dir, text_of(&self.program)?, &["pki", "init", text_of(&pki)?, "--cluster", "play"])?;
        let mut agents = Vec::new();
        let met = self.start_all(&pki, nodes, ports, &mut agents);
        let listed = met.and_then(|()| self.ask(&agents[0], &["members"]));
        let members = match listed {
            Ok(members) => members,
            Err(why) => {
                // Uses the list in memory, because the error may be that the one on disk could not be written.
                end(&agents.iter().filter(|agent| self.is_ours(agent)).collect::<Vec<_>>(), Signal::KILL);
                self.forget()?;
                return Err(format!("{why}; their logs are in {}", self.dir.display()));
            }
        };
        let first = &agents[0].admin;
        print!("{members}");
        println!("\n{nodes} agents are running; their logs are in {}.", self.dir.display());
        println!("  {} members --admin {first}", self.program.display());
        println!("  {} explain n{nodes} --admin {first}", self.program.display());
        println!("  cargo xtask cluster stop");
        Ok(())
    }

    fn start_all(&self, pki: &Path, nodes: u16, ports: u16, agents: &mut Vec<Started>) -> Outcome {
        for i in 0..nodes {
            agents.push(self.spawn(pki, i, ports)?);
            // Saved after each agent, so that `stop` finds all of them in any case.
            self.write(agents)?;
        }
        self.wait_until_met(agents)
    }

    /// The output of a `cluster` command about an agent.
    fn ask(&self, agent: &Started, args: &[&str]) -> Result<String, String> {
        output(&self.dir, text_of(&self.program)?, &[args, &["--admin", &agent.admin]].concat())
    }

    fn spawn(&self, pki: &Path, i: u16, ports: u16) -> Result<Started, String> {
        let name = format!("n{}", i + 1);
        let (bind, admin) = (format!("127.0.0.1:{}", ports + i), format!("127.0.0.1:{}", ports + i + ADMIN_ABOVE));
        let file = |kind: &str| {
            let path = self.dir.join(format!("{name}.{kind}"));
            File::create(&path).map_err(|e| format!("{}: {e}", path.display()))
        };
        let mut command = Command::new(&self.program);
        command.args(["agent", "--name", &name, "--bind", &bind, "--admin", &admin, "--admin-role", "operate"]);
        command.args(["--events", "json", "--pki"]);
        command.arg(pki).stdin(Stdio::null()).stdout(file("events")?).stderr(file("log")?).process_group(0);
        if i > 0 {
            command.args(["--join", &format!("127.0.0.1:{ports}")]);
        }
        let child = command.spawn().map_err(|e| format!("{} cannot be started: {e}", self.program.display()))?;
        let id = i32::try_from(child.id()).map_err(|_too_large| "a process id is too large".to_owned())?;
        Ok(Started { name, id, admin })
    }

    /// Waits until each agent lists all of them as alive.
    fn wait_until_met(&self, agents: &[Started]) -> Outcome {
        let deadline = Instant::now() + TIMEOUT;
        for agent in agents {
            while !self.is_ours(agent) || self.alive_at(agent) != agents.len() {
                interrupt::check()?;
                // Another process may answer at its address.
                if !self.is_ours(agent) {
                    let log = std::fs::read_to_string(self.dir.join(format!("{}.log", agent.name)));
                    return Err(format!("{} ended: {}", agent.name, log.unwrap_or_default().trim()));
                }
                if Instant::now() > deadline {
                    return Err(format!("they have not met within {} s", TIMEOUT.as_secs()));
                }
                std::thread::park_timeout(Duration::from_millis(50));
            }
        }
        Ok(())
    }

    /// How many members an agent considers alive.
    fn alive_at(&self, agent: &Started) -> usize {
        let listed = self.ask(agent, &["members", "--json"]);
        let listed: Option<Vec<Value>> = listed.ok().and_then(|listed| serde_json::from_str(&listed).ok());
        listed.map_or(0, |members| members.iter().filter(|member| member["state"] == "alive").count())
    }

    fn stop(&self) -> Outcome {
        let agents = self.read()?;
        let ours: Vec<&Started> = agents.iter().filter(|agent| self.is_ours(agent)).collect();
        if agents.is_empty() {
            println!("no cluster is running here");
            return Ok(());
        }
        end(&ours, Signal::TERM);
        let deadline = Instant::now() + LEAVE;
        while Instant::now() < deadline && ours.iter().any(|agent| self.is_ours(agent)) {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        let (late, gone): (Vec<&Started>, Vec<&Started>) = ours.into_iter().partition(|agent| self.is_ours(agent));
        println!("{} agents have left and exited", gone.len());
        end(&late, Signal::KILL);
        self.forget()?;
        let names = |agents: &[&Started]| agents.iter().map(|a| a.name.as_str()).collect::<Vec<_>>().join(", ");
        if !late.is_empty() {
            let limit = LEAVE.as_secs();
            return Err(format!("{} did not exit within {limit} s and were killed", names(&late)));
        }
        let lost: Vec<&Started> = agents.iter().filter(|a| !gone.iter().any(|gone| gone.id == a.id)).collect();
        if lost.is_empty() { Ok(()) } else { Err(format!("{} had ended before they were told to", names(&lost))) }
    }

    /// Whether the process still exists and is the agent that was started, because ids are reused.
    fn is_ours(&self, agent: &Started) -> bool {
        let command = std::fs::read(format!("/proc/{}/cmdline", agent.id));
        let dir = self.dir.to_string_lossy();
        match command {
            Ok(command) => String::from_utf8_lossy(&command).contains(&*dir),
            // Without /proc, the agent must answer at its admin address.
            Err(_) => is_there(agent.id) && (Path::new("/proc/self").exists() || self.alive_at(agent) > 0),
        }
    }

    fn read(&self) -> Result<Vec<Started>, String> {
        match std::fs::read_to_string(self.list()) {
            Ok(text) => serde_json::from_str(&text).map_err(|e| format!("{}: {e}", self.list().display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(format!("{}: {error}", self.list().display())),
        }
    }

    fn write(&self, agents: &[Started]) -> Outcome {
        let text = serde_json::to_string(agents).map_err(|e| e.to_string())?;
        std::fs::write(self.list(), text).map_err(|e| format!("{}: {e}", self.list().display()))
    }

    fn forget(&self) -> Outcome {
        match std::fs::remove_file(self.list()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(format!("{}: {error}", self.list().display()))
            }
            _ => Ok(()),
        }
    }
}

/// Sends a signal to each agent; those that have ended are ignored.
fn end(agents: &[&Started], signal: Signal) {
    for process in agents.iter().filter_map(|agent| Pid::from_raw(agent.id)) {
        let _may_have_ended = kill_process(process, signal);
    }
}

fn is_there(id: i32) -> bool {
    Pid::from_raw(id).is_some_and(|process| test_kill_process(process).is_ok())
}
