//! Ctrl-C, SIGTERM and SIGHUP. Tasks check for them while something runs, so that everything they have started is
//! ended.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

static ASKED: AtomicBool = AtomicBool::new(false);

/// From now on, signals are only recorded: running tasks must check for them. A second call does nothing.
pub(crate) fn listen() -> Result<(), String> {
    static LISTENING: OnceLock<Result<(), String>> = OnceLock::new();
    let set = || ctrlc::set_handler(|| ASKED.store(true, Ordering::Relaxed));
    LISTENING.get_or_init(|| set().map_err(|e| format!("cannot listen for signals: {e}"))).clone()
}

/// Fails if a signal has arrived.
pub(crate) fn check() -> Result<(), String> {
    if asked() { Err("interrupted; all child processes were stopped".into()) } else { Ok(()) }
}

/// Whether a signal has arrived.
pub(crate) fn asked() -> bool {
    ASKED.load(Ordering::Relaxed)
}
