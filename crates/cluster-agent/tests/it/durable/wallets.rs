//! Nodes of the wallet, and a shell beside them.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use outside_tools::postgres::Postgres;
use outside_tools::processes::{Processes, Signal};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::admin::get;
use crate::agent::{TIMEOUT, has, new_token, text, within};

const PAGES: &str = concat!(
    include_str!("../../../../../docs/operations/durable-troubleshooting.md"),
    include_str!("../../../../../docs/operations/backups.md")
);

pub(crate) struct Wallets {
    pub(super) processes: Processes,
    pub(super) token: String,
    /// For the shell, and for each node that starts.
    variables: BTreeMap<String, String>,
    /// By name: the addresses of its routes, and of its admin interface.
    nodes: BTreeMap<String, (String, String)>,
    /// Whether nodes start as in the guide, without a name, a token or an address for the admin interface.
    is_plain: bool,
}

fn programs() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_cluster")).parent().unwrap()
}

/// If not, the test is reported as skipped.
pub(crate) fn are_built() -> bool {
    let are_built = ["wallet", "cluster-durable"].iter().all(|program| programs().join(program).exists());
    if !are_built {
        outside_tools::report_missing("the wallet and cluster-durable, which `cargo xtask test` builds");
    }
    are_built
}

impl Wallets {
    pub(crate) fn on_sqlite() -> Option<Self> {
        Self::on("sqlite:wallet.db")
    }

    /// `None` if only this package was built.
    pub(super) fn on(url: &str) -> Option<Self> {
        let mut wallets = Self::new()?;
        wallets.set("DATABASE_URL", url).set("PSQL_URL", url).set("CLUSTER_ADMIN_ROLE", "operate").init();
        Some(wallets)
    }

    fn new() -> Option<Self> {
        if !are_built() {
            return None;
        }
        let postgres = Postgres::find().unwrap_or_default();
        let path = format!("{}:{}:{}", programs().display(), postgres.display(), std::env::var("PATH").unwrap());
        let (processes, token) = (Processes::new().unwrap(), new_token());
        let mut wallets =
            Self { processes, token, variables: BTreeMap::new(), nodes: BTreeMap::new(), is_plain: false };
        wallets.set("PATH", &path);
        Some(wallets)
    }

    /// Its nodes get a free port, and only the variables that the test sets. The shell asks at the default socket.
    pub(super) fn as_in_guide() -> Option<Self> {
        Some(Self { is_plain: true, ..Self::new()? })
    }

    pub(super) fn init(&self) {
        self.shell("cluster-durable init").unwrap();
    }

    /// Nodes on PostgreSQL need a token, and would listen beyond loopback if they started plainly.
    pub(super) fn use_postgres(&mut self, url: &str) {
        self.set("DATABASE_URL", url).is_plain = false;
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) -> &mut Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// Takes the programs that this directory has instead of this tree's.
    pub(crate) fn prefer(&mut self, dir: &Path) -> &mut Self {
        self.set("PATH", &format!("{}:{}", dir.display(), self.variables["PATH"]))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(&self.variables).env("CLUSTER_RUNTIME_DIR", self.processes.dir());
        command.current_dir(self.processes.dir());
        command
    }

    /// Returns the address of its admin interface, or that of its probes if it starts plainly.
    pub(super) async fn launch(&mut self, name: &str) -> String {
        let mut command = self.command("wallet");
        command.args(["serve", "--http=127.0.0.1:0"]).stdout(Stdio::piped());
        if self.is_plain {
            let routes = self.spawn(name, command).await;
            self.nodes.insert(name.into(), (routes.clone(), routes.clone()));
            return routes;
        }
        command.env("CLUSTER_TOKEN", &self.token);
        command.envs([("CLUSTER_NAME", name), ("CLUSTER_BIND", "127.0.0.1:0"), ("CLUSTER_ADMIN", "127.0.0.1:0")]);
        command.env("CLUSTER_LOG", "warn,cluster::node=info");
        if self.variables.contains_key("CLUSTER_ROSTER") {
            command.env("CLUSTER_STATE", format!("{name}.json"));
        }
        let routes = self.spawn(name, command).await;
        within(TIMEOUT, || has(self.processes.log(name).unwrap(), "admin=[\""));
        let log = self.processes.log(name).unwrap();
        let admin = log.split("admin=[\"").nth(1).unwrap().split('"').next().unwrap().to_owned();
        self.nodes.insert(name.into(), (routes, admin.clone()));
        admin
    }

    /// Returns the address of its routes.
    async fn spawn(&mut self, name: &str, command: Command) -> String {
        self.processes.spawn(name, &mut command.into()).unwrap();
        self.processes.first_line(name).await.unwrap().replace("http://", "")
    }

    /// Waits until they are ready. The shell asks the first node.
    pub(crate) async fn start(&mut self, names: &[&str]) {
        for name in names {
            let admin = self.launch(name).await;
            within(TIMEOUT, || has(get(&admin, "/readyz").1, "\"ready\":true"));
        }
        if !self.is_plain {
            let first = self.nodes.values().next().unwrap().1.clone();
            self.set("CLUSTER_ADMIN", &first);
        }
    }

    pub(crate) async fn stop(&mut self) {
        for name in std::mem::take(&mut self.nodes).into_keys() {
            self.processes.signal(&name, Signal::TERM).unwrap();
            assert!(self.processes.wait(&name).await.unwrap().success());
        }
    }

    pub(crate) fn admin(&self, name: &str) -> String {
        self.nodes[name].1.clone()
    }

    pub(super) fn logs(&self) -> String {
        self.nodes.keys().map(|name| self.processes.log(name).unwrap()).collect()
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        self.command("sh").args(["-c", line]).output().unwrap()
    }

    /// Returns both outputs.
    pub(crate) fn shell(&self, line: &str) -> Result<String, String> {
        let done = self.run(line);
        let said = text(&done.stdout) + &text(&done.stderr);
        if done.status.success() { Ok(said) } else { Err(said) }
    }

    pub(crate) fn sqlite(&self, statement: &str) {
        let done = self.command("sqlite3").args(["-cmd", ".timeout 9000", "wallet.db", statement]).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }

    /// Runs one `sh` block of a section, up to the first line that fails. The test plays the comments.
    pub(super) async fn follow(&mut self, title: &str, block: usize) -> Result<String, String> {
        let section = PAGES.split_once(&format!("## {title}\n")).unwrap().1;
        let (commands, _) = section.split("```sh\n").nth(block + 1).unwrap().split_once("```").unwrap();
        let mut said = String::new();
        for line in commands.lines() {
            match line {
                "# Stop all nodes." => self.stop().await,
                _ if line.starts_with("export ") => {
                    let (name, value) = line["export ".len()..].split_once('=').unwrap();
                    self.set(name, value);
                }
                _ if line.starts_with("# Start the nodes with the new URL") => {
                    self.use_postgres(&self.variables["NEW_URL"].clone());
                    self.start(&["next"]).await;
                }
                _ if line.starts_with("# Start the nodes") => self.start(&["next"]).await,
                _ => said += &self.shell(line).map_err(|error| format!("{said}{error}"))?,
            }
        }
        Ok(said)
    }

    pub(crate) fn messages(&self, key: &str) -> Value {
        let listed = self.shell(&format!("cluster durable messages accounts '{key}' --json")).unwrap();
        serde_json::from_str::<Value>(&listed).unwrap()["messages"].take()
    }

    fn call(&self, account: &str, (method, id): (&str, &str), body: &str) -> Result<Value, String> {
        let mut stream = TcpStream::connect(&self.nodes.values().next().unwrap().0).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let (account, len) = (utf8_percent_encode(account, NON_ALPHANUMERIC), body.len());
        let headers = format!("idempotency-key: {id}\r\ncontent-type: application/json\r\ncontent-length: {len}");
        write!(stream, "{method} /accounts/{account} HTTP/1.0\r\n{headers}\r\n\r\n{body}").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let body = answer.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 ")).map(|(_, body)| body);
        body.and_then(|body| serde_json::from_str(body).ok()).ok_or(answer)
    }

    pub(super) fn apply(&self, account: &str, id: &str, command: &Value) -> Value {
        self.try_apply(account, id, command).unwrap()
    }

    pub(crate) fn try_apply(&self, account: &str, id: &str, command: &Value) -> Result<Value, String> {
        self.call(account, ("POST", id), &command.to_string())
    }

    pub(super) fn account(&self, account: &str) -> Result<Value, String> {
        self.call(account, ("GET", "none"), "")
    }

    pub(super) fn try_balance(&self, account: &str) -> Result<u64, String> {
        Ok(self.account(account)?["balance"].as_u64().unwrap())
    }

    pub(super) fn balance(&self, account: &str) -> u64 {
        self.try_balance(account).unwrap()
    }
}
