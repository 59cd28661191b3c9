//! `cluster demo`: real agents on this machine form a cluster. One is killed and declared failed, one leaves, and no
//! live agent is ever declared failed.

mod child;
mod script;

use std::io::Write;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::signals::{HangUp, Stop};
use cluster_manager::Pki;
use serde::Serialize;

use crate::cli::DemoArgs;
use script::DemoRun;

/// What the demo measured, in milliseconds.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Figures {
    demo: &'static str,
    nodes: u16,
    /// From the first start until every agent knew every other one.
    joined_ms: u64,
    /// From the kill until the first survivor reported it.
    failed_first_ms: u64,
    /// From the kill until every survivor had reported it.
    failed_all_ms: u64,
    /// The kernel's finding: `process_ended` for a killed agent, `process_hangs` for a stopped one; `None` if no kernel
    /// was asked.
    finding: Option<String>,
    /// From the signal until every other agent had reported the leave.
    left_all_ms: u64,
    /// Reports that a live agent had failed.
    false_failures: u64,
}

pub(crate) async fn run(args: DemoArgs) -> Result<(), Failure> {
    let (mut stop, mut hang_up) = (Stop::listen()?, HangUp::listen()?);
    let interrupted = async {
        tokio::select! {
            biased;
            () = stop.asked() => {}
            () = hang_up.next() => {}
        }
    };
    tokio::pin!(interrupted);
    let dir = tempfile::tempdir().map_err(|e| Failure::new(format!("no temporary directory: {e}")))?;
    let mut demo = DemoRun::new(args, dir.path().join("pki"));
    let played = tokio::select! {
        biased;
        () = &mut interrupted => Err(Failure::new("interrupted; all agents were stopped")),
        played = play(args, &mut demo) => played,
    };
    let kept = match args.keep && played.is_ok() {
        true => tokio::select! {
            biased;
            () = interrupted => demo.close_down().await,
            () = demo.keep() => Ok(()),
        },
        false => Ok(()),
    };
    // Cleans up in any case: first the processes, then the directory.
    demo.kill_all().await;
    played.and(kept)
}

async fn play(args: DemoArgs, demo: &mut DemoRun) -> Result<(), Failure> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let name = "demo".parse().map_err(|e| Failure::from_error(&e))?;
    Pki::new(demo.pki()).init(name, now).map_err(|e| Failure::from_error(&e))?;
    let figures = demo.play().await?;
    if args.json {
        let line = serde_json::to_string(&figures).map_err(|e| Failure::new(e.to_string()))?;
        writeln!(std::io::stdout(), "{line}").map_err(|e| Failure::new(format!("standard output: {e}")))?;
    } else {
        demo.say(&summary(args, &figures));
    }
    Ok(())
}

fn summary(args: DemoArgs, figures: &Figures) -> String {
    let Figures { nodes, joined_ms, failed_first_ms, failed_all_ms, left_all_ms, .. } = figures;
    let lost = if args.hang { "stopped" } else { "killed" };
    format!(
        "ok: {nodes} agents met within {joined_ms} ms, noticed a {lost} one after {failed_first_ms} to {failed_all_ms} ms, \
         saw a leave within {left_all_ms} ms, and never declared a live one failed"
    )
}

/// Timeouts of each act, far above what it should take, so that only a defect exceeds them.
const MEET_TIMEOUT: Duration = Duration::from_secs(20);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
