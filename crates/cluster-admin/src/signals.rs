//! What a terminal or a supervisor asks of the process: Unix signals, or the console events of Windows.

use std::io;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};

use crate::failure::Failure;

fn failed(error: io::Error) -> Failure {
    Failure::new(format!("cannot install signal handlers: {error}"))
}

/// Requests to stop: SIGINT and SIGTERM.
#[cfg(unix)]
#[derive(Debug)]
pub struct Stop(Signal, Signal);
/// Requests to stop: Ctrl-C and Ctrl-Break.
#[cfg(windows)]
#[derive(Debug)]
pub struct Stop(CtrlC, CtrlBreak);

impl Stop {
    /// Catches these signals from now on.
    pub fn listen() -> Result<Self, Failure> {
        #[cfg(unix)]
        let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
        #[cfg(windows)]
        let (interrupt, terminate) = (ctrl_c(), ctrl_break());
        Ok(Self(interrupt.map_err(failed)?, terminate.map_err(failed)?))
    }

    /// Waits for the next request.
    pub async fn asked(&mut self) {
        tokio::select! {
            biased;
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
        }
    }
}

/// SIGHUP, which never comes on Windows.
#[derive(Debug)]
pub struct HangUp(#[cfg(unix)] Signal);

impl HangUp {
    /// Catches the signal from now on.
    pub fn listen() -> Result<Self, Failure> {
        Ok(Self(
            #[cfg(unix)]
            signal(SignalKind::hangup()).map_err(failed)?,
        ))
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        #[cfg(unix)]
        if self.0.recv().await.is_some() {
            return;
        }
        std::future::pending().await
    }
}
