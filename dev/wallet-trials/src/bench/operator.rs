//! What an operator waits for in a large group: the status page's figures, the listings, and an export.

use std::process::Stdio;
use std::time::Duration;

use outside_tools::free_port;
use outside_tools::usage::peak_mib;
use tokio::time::{Instant, sleep, sleep_until};
use wallet::{Command, GROUP};

use super::bad_days::make_backlog;
use super::{KEYS, Rig};
use crate::Failure;
use crate::http::Http;

/// Each below `/layers/durable`. The last finds nothing, and so reads all messages.
const LISTINGS: [&str; 7] = [
    "keys?",
    "keys?prefix=5&",
    "state?key=7&",
    "messages?key=7&",
    "messages?",
    "messages?only=due&",
    "messages?only=failing&",
];

pub(super) async fn run() -> Result<(), Failure> {
    for count in [KEYS, 10 * KEYS] {
        let mut rig = Rig::new(&[]).await?;
        rig.fill(0..count, Command::Hold { amount: 0, seconds: 86_400 }).await?;
        let admin = format!("127.0.0.1:{}", free_port()?);
        let url = rig.fleet.launch("d", &[("CLUSTER_ADMIN", &admin), ("CLUSTER_ADMIN_ROLE", "operate")]).await?;
        rig.fleet.admit("d", &url).await?;
        rig.fleet.settle_fully().await?;
        println!("{count} keys, each with a timer:");
        ask(&admin).await?;
        sleep_until(make_backlog(&rig).await? + Duration::from_secs(5)).await;
        println!("the same, when all timers are due:");
        ask(&admin).await?;
        export(rig).await?;
    }
    Ok(())
}

async fn ask(admin: &str) -> Result<(), Failure> {
    let http = Http::new();
    let listings = LISTINGS.map(|listing| format!("/{listing}group={GROUP}"));
    for route in [String::new()].into_iter().chain(listings) {
        let mut slowest = Duration::ZERO;
        for _ in 0..5 {
            let began = Instant::now();
            http.get(&format!("http://{admin}/layers/durable{route}")).await?;
            slowest = slowest.max(began.elapsed());
        }
        println!("  /layers/durable{route}: at most {} ms", slowest.as_millis());
    }
    Ok(())
}

async fn export(mut rig: Rig) -> Result<(), Failure> {
    rig.fleet.terminate(&["a", "b", "c", "d"].map(String::from)).await?;
    let program = rig.fleet.program.with_file_name("cluster-durable");
    let mut command = tokio::process::Command::new(&program);
    command.env("DATABASE_URL", rig.database.url());
    command.args(["export", "--keep-open", GROUP, "-"]).stdout(Stdio::null()).kill_on_drop(true);
    let unbuilt = |error| format!("{}: {error}; build `-p cluster-durable --features tool`", program.display());
    let mut process = command.spawn().map_err(unbuilt)?;
    let (pid, mut most) = (process.id().ok_or("the export has ended")?, 0.0);
    while let Ok(peak) = peak_mib(pid) {
        most = peak;
        sleep(Duration::from_millis(10)).await;
    }
    if !process.wait().await?.success() {
        return Err("the export has failed".into());
    }
    println!("an export needs at most {most:.1} MiB");
    Ok(())
}
