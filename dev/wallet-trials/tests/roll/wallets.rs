//! Replicas of any release that share a token, and the requests that the tests send them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use cluster_manager::Token;
use outside_tools::processes::{PATIENCE, Processes, Signal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Wallets {
    token: String,
    pub(super) processes: Processes,
}

impl Wallets {
    pub(super) fn new() -> Self {
        Self { token: Token::generate().unwrap().reveal(), processes: Processes::new().unwrap() }
    }

    /// Returns its address for HTTP.
    pub(super) async fn start(&mut self, program: &Path, name: &str, url: &str) -> String {
        let mut command = Command::new(program);
        command.args(["serve", "--http=127.0.0.1:0", "--store", url]).env_clear().stdout(Stdio::piped());
        command.envs([("CLUSTER_NAME", name), ("CLUSTER_TOKEN", &self.token), ("CLUSTER_BIND", "127.0.0.1:0")]);
        command.env("CLUSTER_RUNTIME_DIR", self.processes.dir()).current_dir(self.processes.dir());
        self.processes.spawn(name, &mut command).unwrap();
        self.processes.first_line(name).await.unwrap().replace("http://", "")
    }

    /// As [`start`](Self::start), and waits until the wallet is ready.
    pub(super) async fn serve(&mut self, program: &Path, name: &str, url: &str) -> String {
        let address = self.start(program, name, url).await;
        assert!(self.becomes_ready(name, &address, None).await);
        address
    }

    /// Waits until a wallet is ready, or is unready and has logged this obstacle. Returns whether it is ready.
    pub(super) async fn becomes_ready(&self, name: &str, address: &str, obstacle: Option<&str>) -> bool {
        let decided = async {
            loop {
                let is_blocked = obstacle.is_some_and(|words| self.processes.log(name).unwrap().contains(words));
                let is_ready = is_ready(address).await;
                if is_ready || is_blocked {
                    return is_ready;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let decided = timeout(PATIENCE, decided).await;
        decided.unwrap_or_else(|_elapsed| panic!("{}", self.processes.failure(name, "stays unready")))
    }

    pub(super) async fn stop(&mut self, name: &str) {
        self.processes.signal(name, Signal::TERM).unwrap();
        self.processes.wait(name).await.unwrap();
    }
}

pub(super) async fn is_ready(address: &str) -> bool {
    exchange(address, "GET /readyz HTTP/1.0\r\n\r\n").await.starts_with("HTTP/1.0 200")
}

/// Returns the whole answer.
pub(super) async fn deposit(address: &str, amount: u32) -> String {
    ask_ann(address, &format!(r#"{{"deposit":{{"amount":{amount}}}}}"#)).await
}

/// Returns the whole answer.
pub(super) async fn show(address: &str, account: &str) -> String {
    exchange(address, &format!("GET /accounts/{account} HTTP/1.0\r\n\r\n")).await
}

/// Returns the whole answer.
pub(super) async fn ask_ann(address: &str, body: &str) -> String {
    let head =
        format!("POST /accounts/ann HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    exchange(address, &format!("{head}\r\n\r\n{body}")).await
}

async fn exchange(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut answer)).await.unwrap().unwrap();
    answer
}
