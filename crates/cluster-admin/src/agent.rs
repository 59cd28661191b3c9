//! `cluster agent`: a node without an application.

use std::process::ExitCode;
use std::time::Duration;

use crate::admin;
use crate::cli::AgentArgs;
use crate::failure::Failure;
use crate::node::start::{prepare, start};
use crate::settings::Settings;
use crate::signals::{HangUp, Stop};

/// All phases of a shutdown end within this time, even if no member answers. With the admin server and the last line of
/// output, it stays below the promised 8 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(7);

/// Runs an agent until it is told to stop.
pub async fn run(args: Box<AgentArgs>) -> Result<ExitCode, Failure> {
    admin::note_start();
    let settings = Settings::load(*args)?;
    let mut stop = Stop::listen()?;
    let hang_up = HangUp::listen()?;
    // Before the admin addresses are bound: a command would wait for an answer.
    let builder = tokio::select! {
        biased;
        () = stop.asked() => return Ok(ExitCode::SUCCESS),
        builder = prepare(&settings) => builder?,
    };
    let node = start(builder, settings).await?.with_shutdown_timeout(SHUTDOWN_TIMEOUT);
    let work = node.stopping();
    let ended = node.run_until_stopped(stop, hang_up, work).await?;
    // After a second signal nothing is printed, because standard error may be blocked.
    Ok(if ended.is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
