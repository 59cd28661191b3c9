//! Long streams, requests and typed calls between 0.9.0 and this version, with each as the caller.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use cluster_testkit::internal::lan::Lan;
use outside_tools::KilledOnDrop;

use super::previous;
use crate::agent::{Site, checked, current};

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn streams_and_long_requests_pass_between_the_versions() {
    let _loopback = Lan::new(0);
    let old = previous().with_file_name("streamer");
    let new = current().with_file_name("examples/streamer");
    call(&new, &old, "127.0.0.1:7001");
    call(&old, &new, "127.0.0.1:7002");
    checked(2, "members and clients of either version get their streams, transfers and requests back from the other");
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn typed_calls_pass_between_the_versions() {
    let _loopback = Lan::new(0);
    let old = previous().with_file_name("typed_calls");
    let new = current().with_file_name("examples/typed_calls");
    call(&new, &old, "127.0.0.1:7001");
    call(&old, &new, "127.0.0.1:7002");
    checked(2, "members of either version get their typed requests, messages and items through to the other");
}

fn call(caller: &Path, server: &Path, addr: &str) {
    let site = Site::of(&current(), "prod");
    let command = |program| {
        let mut command = Command::new(program);
        command.arg(site.dir.path().join("pki")).arg(addr);
        command
    };
    let mut serving = command(server).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(serving.stdout.take().expect("it is piped")).lines();
    let _serving = KilledOnDrop(serving);
    assert_eq!(lines.next().transpose().expect("it can be read").as_deref(), Some("ready"));
    let status = command(caller).arg("--call").status().expect("it starts");
    assert!(status.success(), "{} has called {}: {status}", caller.display(), server.display());
}
