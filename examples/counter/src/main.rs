//! Runs the counters as real processes on this machine.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the program reports to a terminal")]

mod cli;

use std::error::Error;
use std::process::ExitCode;

use clap::Parser as _;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    if let Err(error) = cli::Cli::parse().run().await {
        eprintln!("counter: {}", with_causes(&*error));
        return ExitCode::from(error.downcast_ref().map_or(1, cluster_admin::Error::exit_code));
    }
    ExitCode::SUCCESS
}

/// An error and its causes, in one line.
fn with_causes(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}
