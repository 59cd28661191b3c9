//! What the trials on Docker and on Kubernetes share: commands, the manual, and the ports of the shipped images.

use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Failure;
use crate::http::Http;

pub(crate) const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");

pub(crate) const HTTP_PORT: u16 = 8080;
pub(crate) const METRICS_PORT: u16 = 8002;

pub(crate) fn require(holds: bool, otherwise: impl Into<Failure>) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// A block of commands below this heading of the directory's README.md. The first has the index 0.
pub(crate) fn commands_of_manual(deploy: &Path, heading: &str, index: usize) -> Result<String, Failure> {
    let manual = std::fs::read_to_string(deploy.join("README.md"))?;
    let section = manual.split(&format!("# {heading}\n")).nth(1).and_then(|rest| rest.split("\n##").next());
    let block = section.and_then(|section| section.split("```sh").nth(index + 1)?.split("```").next());
    Ok(block.ok_or_else(|| format!("deploy/README.md lacks commands below {heading:?}"))?.to_owned())
}

/// The first series of this metric whose labels contain `label`.
pub(crate) async fn metric(address: IpAddr, name: &str, label: &str) -> Result<f64, Failure> {
    let page = Http::new().get(&format!("http://{address}:{METRICS_PORT}/metrics")).await?;
    let start = format!("{name}{{");
    let line = str::from_utf8(&page)?.lines().find(|line| line.starts_with(&start) && line.contains(label));
    let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    value.ok_or_else(|| format!("{address} has no metric {name}").into())
}

/// Sends all but the last byte of a request, so that the wallet holds 1 MiB until the connection is dropped.
pub(crate) async fn begin_upload(wallet: IpAddr) -> std::io::Result<TcpStream> {
    let body = " ".repeat(1 << 20);
    let request = format!(
        "POST /accounts/upload HTTP/1.1\r\nhost: wallet\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len() + 1
    );
    let mut connection = TcpStream::connect((wallet, HTTP_PORT)).await?;
    connection.write_all(request.as_bytes()).await?;
    Ok(connection)
}

/// Runs a command, which must succeed within `limit`, and returns what it has printed.
pub(crate) async fn output(command: Command, limit: Duration) -> Result<String, Failure> {
    let line = format!("{} {:?}", command.get_program().display(), Vec::from_iter(command.get_args()));
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let child = command.spawn().map_err(|error| format!("{line} cannot be started: {error}"))?;
    let mut group = ProcessGroup(child.id());
    let output = timeout(limit, child.wait_with_output()).await;
    let output = output.map_err(|_elapsed| format!("{line} has not ended within {limit:?}"))??;
    group.0.take();
    require(output.status.success(), format!("{line} has failed: {}", String::from_utf8_lossy(&output.stderr)))?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Kills an abandoned command with its children, which could otherwise create containers after the project's removal.
struct ProcessGroup(Option<u32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            // It fails if the group has just ended.
            let _ = Command::new("sh").args(["-c", &format!("kill -s KILL -- -{id}")]).output();
        }
    }
}
