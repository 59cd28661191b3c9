//! Replicas of 0.9.0 refuse both sides of a move that this version makes.

use std::path::Path;
use std::process::Stdio;

use outside_tools::postgres::Postgres;
use outside_tools::processes::{PATIENCE, Signal};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::wallet_of;
use super::wallets::{Wallets, deposit};

/// Returns the address of a wallet of 0.9.0 that serves. One whose group is closed is stopped again.
async fn start(wallets: &mut Wallets, name: &str, url: &str) -> Option<String> {
    let address = wallets.start(&wallet_of("0.9.0"), name, url).await;
    if wallets.becomes_ready(name, &address, Some("is closed, because")).await {
        return Some(address);
    }
    wallets.stop(name).await;
    None
}

/// Starts a wallet on both sides after each commit of a move, and checks which of them serve.
async fn move_in_steps(wallets: &mut Wallets, source: &str, target: &str) {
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
            if !is_before_fence && start(wallets, "new", url).await.is_some() {
                wallets.stop("new").await;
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

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn replicas_of_0_9_0_refuse_both_sides_of_a_move() {
    let server = Postgres::new().await.unwrap();
    let mut wallets = Wallets::new();
    let file = format!("sqlite:{}/wallet.db", wallets.processes.dir().display());
    let last = server.url().replace("/postgres?", "/second?");
    server.sql("CREATE DATABASE second").await.unwrap();

    let paused = start(&mut wallets, "paused", &server.url()).await.unwrap();
    assert!(deposit(&paused, 500).await.ends_with(r#""balance":500}"#));
    wallets.processes.signal("paused", Signal::STOP).unwrap();
    move_in_steps(&mut wallets, &server.url(), &file).await;
    wallets.processes.signal("paused", Signal::CONT).unwrap();
    let (late, ()) = tokio::join!(deposit(&paused, 50), move_in_steps(&mut wallets, &file, &last));
    assert!(late.starts_with("HTTP/1.0 50"), "{late}");

    let answer = deposit(&start(&mut wallets, "new", &last).await.unwrap(), 7).await;
    assert!(answer.ends_with(r#""balance":507}"#), "{answer}");
}
