//! The `raft_kv` program: a node of the store, and its clients.

#![expect(clippy::print_stderr, reason = "the program reports errors on stderr")]

mod cli;

use std::error::Error;
use std::io::ErrorKind;
use std::process::ExitCode;

use clap::Parser;
use tracing_subscriber::EnvFilter;

#[tokio::main]
async fn main() -> ExitCode {
    // Openraft logs an unreachable member as an error, although that is normal in a group.
    let filter = EnvFilter::try_from_env("RAFT_KV_LOG").unwrap_or_else(|_unset| EnvFilter::new("warn,openraft=off"));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    match cli::Cli::parse().run().await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        // The reader has closed standard output, which is not an error.
        Err(error) if error.downcast_ref().map(std::io::Error::kind) == Some(ErrorKind::BrokenPipe) => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("raft_kv: {}", with_causes(&*error));
            ExitCode::from(2)
        }
    }
}

/// An error and its causes, in one line.
fn with_causes(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}
