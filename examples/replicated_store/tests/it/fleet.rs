//! Stores as child processes, beside an agent that takes the operator's commands.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use outside_tools::wait::{ensure, until_blocking};
use outside_tools::{KilledOnDrop, free_port, report_missing};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Longer than anything may take on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const WAIT: &str = "--wait 60s";

const STORE: &str = env!("CARGO_BIN_EXE_replicated_store");
const AGENT: &str = "agent";

const VALUES: TableDefinition<'_, &str, (u64, Option<String>)> = TableDefinition::new("values");

/// The counter and the value of each key on a disk.
pub(crate) type Entries = BTreeMap<String, (u64, Option<String>)>;

pub(crate) struct Fleet {
    running: BTreeMap<String, KilledOnDrop>,
    /// A node keeps its port for the cluster, and that for HTTP, when it restarts.
    ports: BTreeMap<String, [u16; 2]>,
    /// Each store's `CLUSTER_META`.
    metadata: BTreeMap<String, String>,
    token: String,
    dir: tempfile::TempDir,
}

#[track_caller]
pub(crate) fn until<T>(look: impl FnMut() -> Result<T, String>) -> T {
    until_blocking(TIMEOUT, Duration::from_millis(50), look)
}

fn cluster_program() -> PathBuf {
    Path::new(STORE).with_file_name("cluster")
}

impl Fleet {
    /// `None` if the test is skipped.
    pub(crate) fn new() -> Option<Self> {
        if !cluster_program().exists() {
            report_missing("cluster, which `cargo xtask test` builds");
            return None;
        }
        let token = Command::new(cluster_program()).args(["token", "new"]).output().unwrap().stdout;
        let mut fleet = Self {
            running: BTreeMap::new(),
            ports: BTreeMap::new(),
            metadata: BTreeMap::new(),
            token: String::from_utf8(token).unwrap().trim().to_owned(),
            dir: tempfile::tempdir().unwrap(),
        };
        fleet.start_agent();
        Some(fleet)
    }

    pub(crate) fn start_agent(&mut self) {
        let mut command = self.node_command(&cluster_program(), AGENT);
        command.arg("agent").env("CLUSTER_EXPECT", "1");
        self.running.insert(AGENT.to_owned(), KilledOnDrop(command.spawn().unwrap()));
        until(|| self.try_run("members"));
    }

    fn node_command(&mut self, program: &Path, name: &str) -> Command {
        while !self.ports.contains_key(name) {
            let drawn = [free_port().unwrap(), free_port().unwrap()];
            if drawn[0] != drawn[1] && !self.ports.values().flatten().any(|port| drawn.contains(port)) {
                self.ports.insert(name.to_owned(), drawn);
            }
        }
        let log = File::options().create(true).append(true).open(self.dir.path().join(format!("{name}.log")));
        let mut command = Command::new(program);
        command.env_clear().current_dir(self.dir.path()).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(log.unwrap()).env("CLUSTER_TOKEN", &self.token).env("CLUSTER_NAME", name);
        command.env("CLUSTER_BIND", format!("127.0.0.1:{}", self.ports[name][0]));
        command.env("CLUSTER_ADMIN", format!("./{name}.socket"));
        command
    }

    pub(crate) fn store_command(&mut self, name: &str) -> Command {
        let mut command = self.node_command(STORE.as_ref(), name);
        command.arg(name).arg(format!("127.0.0.1:{}", self.port(name)));
        command.env("CLUSTER_JOIN", format!("127.0.0.1:{}", self.ports[AGENT][0]));
        command.envs(self.metadata.get(name).map(|pairs| ("CLUSTER_META", pairs)));
        command
    }

    pub(crate) fn set_metadata(&mut self, name: &str, pairs: String) {
        self.metadata.insert(name.to_owned(), pairs);
    }

    /// Starts stores on whatever their disks hold, and waits until `cluster layout` shows those disks.
    pub(crate) fn start(&mut self, names: &[&str]) {
        for name in names {
            let child = self.store_command(name).spawn().unwrap();
            self.running.insert((*name).to_owned(), KilledOnDrop(child));
        }
        for name in names {
            until(|| http(self.port(name), "GET", "/", "").map_err(|error| format!("{name}: {error}")));
            until(|| self.try_run_at(name, "health"));
            let own = until(|| self.status_at(name).and_then(|status| running_disk(&status, name)));
            until(|| {
                let seen = running_disk(&self.status_at(AGENT)?, name)?;
                ensure(seen == own, format!("{name} still has the disk {seen}"))
            });
        }
    }

    /// With SIGKILL.
    pub(crate) fn kill(&mut self, names: &[&str]) {
        for name in names {
            self.running.remove(*name).expect("it runs");
        }
    }

    pub(crate) fn kill_all(&mut self) {
        self.running.clear();
    }

    pub(crate) fn signal(&self, name: &str, signal: Signal) {
        kill_process(Pid::from_child(&self.running[name].0), signal).unwrap();
    }

    pub(crate) fn port(&self, name: &str) -> u16 {
        self.ports[name][1]
    }

    pub(crate) fn disk(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn lose_disk(&mut self, name: &str) {
        self.kill(&[name]);
        fs::remove_dir_all(self.disk(name)).unwrap();
    }

    /// Runs `cluster` at the agent, and returns all that it has printed.
    pub(crate) fn try_run(&self, line: &str) -> Result<String, String> {
        self.try_run_at(AGENT, line)
    }

    pub(crate) fn try_run_at(&self, name: &str, line: &str) -> Result<String, String> {
        let mut command = Command::new(cluster_program());
        command.env_clear().current_dir(self.dir.path()).env("CLUSTER_ADMIN", format!("./{name}.socket"));
        let output = command.args(line.split(' ')).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|printed| panic!("cluster {line}: {printed}"))
    }

    fn status_at(&self, name: &str) -> Result<Value, String> {
        Ok(serde_json::from_str(&self.try_run_at(name, "layout --json")?).unwrap())
    }

    pub(crate) fn status(&self) -> Value {
        until(|| self.status_at(AGENT))
    }

    /// Waits until every store that is up has the stable layout, and has ended its deletion.
    pub(crate) fn until_settled(&self) {
        until(|| {
            let status = self.status_at(AGENT)?;
            let is_settled = |store: &Value| {
                store["is_up"] == false
                    || (store["version"] == status["layout"]["version"] && store["is_deleting"] == false)
            };
            let are_all_settled = status["stores"].as_array().unwrap().iter().all(is_settled);
            ensure(status["layout"]["phase"] == "stable" && are_all_settled, status.to_string())
        });
    }

    /// The names in the stable ring, or in the old one.
    pub(crate) fn ring(&self) -> String {
        let status = self.status();
        let names = status["layout"]["ring"].as_array().unwrap().iter().map(|slot| slot["name"].as_str().unwrap());
        let mut names = Vec::from_iter(names);
        names.sort_unstable();
        names.concat()
    }

    /// Reads the disk of a store that is not running.
    pub(crate) fn entries(&self, name: &str) -> Entries {
        let db = Database::open(self.disk(name).join("data.redb")).unwrap();
        let table = db.begin_read().unwrap().open_table(VALUES).unwrap();
        table.iter().unwrap().map(Result::unwrap).map(|(key, held)| (key.value().to_owned(), held.value())).collect()
    }

    /// Makes the disk of a store that has data, and has never had a layout.
    pub(crate) fn fill_disk(&self, name: &str, entries: &Entries) {
        fs::create_dir(self.disk(name)).unwrap();
        let db = Database::create(self.disk(name).join("data.redb")).unwrap();
        let transaction = db.begin_write().unwrap();
        for (key, held) in entries {
            transaction.open_table(VALUES).unwrap().insert(key.as_str(), held).unwrap();
        }
        transaction.commit().unwrap();
    }
}

impl Drop for Fleet {
    #[expect(clippy::print_stderr, reason = "the logs explain a failed test")]
    fn drop(&mut self) {
        for name in self.ports.keys().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.dir.path().join(format!("{name}.log"))).unwrap_or_default();
            eprintln!("--- {name}\n{log}");
        }
    }
}

fn running_disk(status: &Value, name: &str) -> Result<String, String> {
    let stores = status["stores"].as_array().unwrap();
    let store = stores.iter().find(|store| store["name"] == name && store["is_up"] == true);
    store.map(|store| store["disk"].to_string()).ok_or_else(|| format!("{name} is not up in {status}"))
}

/// The status and the body.
pub(crate) fn http(port: u16, method: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: store\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status"), body.to_owned()))
}
