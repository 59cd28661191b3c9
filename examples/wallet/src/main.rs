//! The wallet's program.

use std::process::ExitCode;

use clap::Parser as _;
use wallet::server::{self, Options};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    server::report(server::run(Options::parse()).await)
}
