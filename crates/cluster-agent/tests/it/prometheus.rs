//! A real Prometheus with the shipped rules.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use outside_tools::free_port;
use outside_tools::processes::Processes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::agent::TIMEOUT;

pub(crate) const RULES: &str = include_str!("../../../../deploy/prometheus/alerts.yml");

pub(crate) struct Prometheus {
    address: String,
    /// Dropping it ends the server.
    _process: Processes,
}

impl Prometheus {
    /// The rules look at seconds instead of minutes.
    pub(crate) fn start(rules: &str, targets: &[String]) -> Self {
        let mut process = Processes::new().unwrap();
        let (dir, address) = (process.dir().to_owned(), format!("127.0.0.1:{}", free_port().unwrap()));
        let shorten = |line: &str| {
            if line.starts_with("        for: ") { "        for: 1s".into() } else { line.replace("[5m]", "[8s]") }
        };
        std::fs::write(dir.join("alerts.yml"), Vec::from_iter(rules.lines().map(shorten)).join("\n")).unwrap();
        let settings = format!(
            "{{ global: {{ scrape_interval: 1s, evaluation_interval: 1s }}, rule_files: [alerts.yml],
            scrape_configs: [{{ job_name: service, static_configs: [{{ targets: {targets:?} }}] }}] }}"
        );
        std::fs::write(dir.join("prometheus.yml"), settings).unwrap();
        let mut command = std::process::Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address", &address]);
        command.current_dir(dir).stdout(Stdio::null());
        process.spawn("prometheus", &mut command.into()).unwrap();
        Self { address, _process: process }
    }

    /// The series that an expression has now.
    pub(crate) fn query(&self, expression: &str) -> Result<Vec<Value>, String> {
        let mut stream = TcpStream::connect(&self.address).map_err(|error| error.to_string())?;
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(
            stream,
            "GET /api/v1/query?query={} HTTP/1.0\r\n\r\n",
            utf8_percent_encode(expression, NON_ALPHANUMERIC)
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let body = answer.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str::<Value>(body).ok());
        body.and_then(|body| body["data"]["result"].as_array().cloned()).ok_or(answer)
    }

    pub(crate) fn finds(&self, expression: &str) -> Result<(), String> {
        if self.query(expression)?.is_empty() { Err(format!("nothing for {expression}")) } else { Ok(()) }
    }

    pub(crate) fn fires(&self, alert: &str) -> Result<(), String> {
        self.finds(&format!("ALERTS{{alertname='{alert}',alertstate='firing'}}"))
    }

    pub(crate) fn fires_for(&self, group: &str, alert: &str) -> Result<(), String> {
        self.finds(&format!("ALERTS{{alertname='{alert}',alertstate='firing',group='{group}'}}"))
    }
}
