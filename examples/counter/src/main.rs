//! Runs the counters as real processes on this machine.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the program reports to a terminal")]

mod cli;

use std::process::ExitCode;

use clap::Parser as _;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    if let Err(error) = cli::Cli::parse().run().await {
        eprintln!("counter: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
