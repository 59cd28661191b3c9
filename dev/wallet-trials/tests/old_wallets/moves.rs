//! Released wallets must refuse both sides of a move, although those before 0.7.0 know nothing of moves.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cluster_manager::Token;
use outside_tools::postgres::Postgres;
use outside_tools::processes::{PATIENCE, Processes, Signal};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Release {
    wallet: PathBuf,
    has_voters: bool,
    /// Whether it waits unready while its group is closed, instead of exiting.
    knows_moves: bool,
    token: String,
    processes: Processes,
}

impl Release {
    fn new(name: &str) -> Self {
        Self {
            wallet: super::wallet_of(name),
            has_voters: name == "0.5.0",
            knows_moves: !["0.5.0", "0.6.0"].contains(&name),
            token: Token::generate().unwrap().reveal(),
            processes: Processes::new().unwrap(),
        }
    }

    /// Returns the address of a wallet that serves, or `None` if it has ended because its group is closed.
    async fn start(&mut self, name: &str, url: &str) -> Option<String> {
        let mut command = Command::new(&self.wallet);
        command.args(["serve", "--http=127.0.0.1:0", "--store", url]).env_clear().stdout(Stdio::piped());
        command.envs([("CLUSTER_NAME", name), ("CLUSTER_TOKEN", &self.token), ("CLUSTER_BIND", "127.0.0.1:0")]);
        command.env("CLUSTER_RUNTIME_DIR", self.processes.dir()).current_dir(self.processes.dir());
        if self.has_voters {
            command.env("CLUSTER_ROSTER", name).env("CLUSTER_STATE", format!("{name}.json"));
        }
        self.processes.spawn(name, &mut command).unwrap();
        match self.processes.first_line(name).await {
            Ok(url) => {
                let address = url.replace("http://", "");
                if self.knows_moves && !self.becomes_ready(name, &address).await {
                    self.stop(name).await;
                    return None;
                }
                Some(address)
            }
            Err(refusal) => {
                assert!(!self.knows_moves && refusal.to_string().contains("with 0 shards"), "{refusal}");
                assert!(!self.processes.wait(name).await.unwrap().success());
                None
            }
        }
    }

    /// Waits until a wallet is ready, or stays unready and has logged that its group is closed.
    async fn becomes_ready(&self, name: &str, address: &str) -> bool {
        let decided = async {
            loop {
                let is_closed = self.processes.log(name).unwrap().contains("is closed, because");
                let is_ready = exchange(address, "GET /readyz HTTP/1.0\r\n\r\n").await.starts_with("HTTP/1.0 200");
                if is_ready || is_closed {
                    return is_ready;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let decided = timeout(PATIENCE, decided).await;
        decided.unwrap_or_else(|_elapsed| panic!("{}", self.processes.failure(name, "is neither ready nor closed")))
    }

    async fn stop(&mut self, name: &str) {
        self.processes.signal(name, Signal::TERM).unwrap();
        self.processes.wait(name).await.unwrap();
    }
}

/// Returns the whole answer.
async fn deposit(address: &str, amount: u32) -> String {
    let body = format!(r#"{{"deposit":{{"amount":{amount}}}}}"#);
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

/// Starts a wallet on both sides after each commit of a move, and checks which of them serve.
async fn move_in_steps(release: &mut Release, source: &str, target: &str) {
    let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_wallet")).with_file_name("cluster-durable"));
    command.args(["move", "--store", source, "--to", target]).env_clear().env("PLANTED_PAUSES", "1");
    let mut mover = command.stdin(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(mover.stderr.take().unwrap()).lines();
    let mut said = Vec::new();
    let mut phases = Vec::new();
    while let Some(line) = timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap() {
        if line != "paused" {
            said.push(line);
            continue;
        }
        let mut serving = String::new();
        for (side, url) in [("source", source), ("target", target)] {
            // Before the fence, a newcomer on the source would replace the paused owner.
            let is_before_fence = phases.is_empty() && side == "source";
            if !is_before_fence && release.start("new", url).await.is_some() {
                release.stop("new").await;
                serving += side;
            }
        }
        phases.push(serving);
        mover.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
    }
    assert!(mover.wait().await.unwrap().success(), "{said:?}");
    // The last two commits publish the target and retire the source.
    let (before, after) = phases.split_last_chunk::<2>().unwrap();
    assert!(before.len() > 2 && before.concat().is_empty() && *after == ["target"; 2], "{phases:?}");
}

async fn refuses_both_sides(name: &str) {
    let server = Postgres::new().await.unwrap();
    let mut release = Release::new(name);
    let file = format!("sqlite:{}/wallet.db", release.processes.dir().display());
    let last = server.url().replace("/postgres?", "/second?");
    server.sql("CREATE DATABASE second").await.unwrap();

    let paused = release.start("paused", &server.url()).await.unwrap();
    assert!(deposit(&paused, 500).await.ends_with(r#""balance":500}"#));
    release.processes.signal("paused", Signal::STOP).unwrap();
    move_in_steps(&mut release, &server.url(), &file).await;
    release.processes.signal("paused", Signal::CONT).unwrap();
    let (late, ()) = tokio::join!(deposit(&paused, 50), move_in_steps(&mut release, &file, &last));
    assert!(late.starts_with("HTTP/1.0 50"), "{late}");

    let answer = deposit(&release.start("new", &last).await.unwrap(), 7).await;
    assert!(answer.ends_with(r#""balance":507}"#), "{answer}");
}

#[tokio::test]
#[ignore = "needs the released wallet: cargo xtask compat"]
async fn wallets_of_0_5_0_refuse_both_sides_of_a_move() {
    refuses_both_sides("0.5.0").await;
}

#[tokio::test]
#[ignore = "needs the released wallet: cargo xtask compat"]
async fn replicas_of_0_6_0_refuse_both_sides_of_a_move() {
    refuses_both_sides("0.6.0").await;
}

#[tokio::test]
#[ignore = "needs the released wallet: cargo xtask compat"]
async fn replicas_of_0_7_0_refuse_both_sides_of_a_move() {
    refuses_both_sides("0.7.0").await;
}

#[tokio::test]
#[ignore = "needs the released wallet: cargo xtask compat"]
async fn replicas_of_0_8_0_refuse_both_sides_of_a_move() {
    refuses_both_sides("0.8.0").await;
}
