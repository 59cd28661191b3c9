//! What a visit has asked of its agents and what they have answered, one line for each.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use serde_json::Value;

use super::description::Description;
use super::{section, shape};
use crate::admin::get;
use crate::agent::{Agent, TIMEOUT, text};

pub(super) struct Transcript<'a> {
    description: &'a Description,
    title: String,
    lines: Vec<String>,
    metrics_pages: String,
}

impl<'a> Transcript<'a> {
    pub(super) fn new(description: &'a Description, title: &str) -> Self {
        Self { description, title: title.to_owned(), lines: Vec::new(), metrics_pages: String::new() }
    }

    pub(super) fn note(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    pub(super) fn value(&mut self, what: &str, value: &Value) {
        self.note(format!("{what} => {}", shape::of(&[value], self.description)));
    }

    pub(super) fn answer(&mut self, request: &str, (status, body): (u16, String)) {
        self.note(format!("{} => {status}{}", request.trim_end(), self.shape_if_json(&body)));
    }

    pub(super) fn command(&mut self, line: &str, done: &Output) {
        let code = done.status.code().expect("a code");
        self.note(format!("{line} => exit {code}{}", self.shape_if_json(&text(&done.stdout))));
    }

    /// For a command whose text itself is what scripts read.
    pub(super) fn printed(&mut self, line: &str, done: &Output) {
        self.note(format!("{line} => exit {} {:?}", done.status.code().expect("a code"), text(&done.stdout)));
    }

    /// Waits for the end of a process.
    pub(super) fn exit(&mut self, what: &str, process: Agent) -> Vec<Value> {
        let (code, lines, _log) = process.wait();
        self.note(format!("{what} => exit {}", code.expect("a code")));
        lines
    }

    pub(super) fn scrape(&mut self, admin: &str) {
        self.metrics_pages += &get(admin, "/metrics").1;
    }

    pub(super) fn metrics_pages(&self) -> &str {
        &self.metrics_pages
    }

    pub(super) fn text(self) -> String {
        section(&self.title, self.lines)
    }

    fn shape_if_json(&self, text: &str) -> String {
        let value = serde_json::from_str::<Value>(text).ok();
        value.map(|value| format!(" {}", shape::of(&[&value], self.description))).unwrap_or_default()
    }
}

/// Starts a command that prints lines of JSON.
pub(super) fn spawn(name: &str, mut command: Command) -> Agent {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Agent::new(name, command)
}

/// A response of server-sent events.
pub(super) struct EventStream {
    request: &'static str,
    lines: Lines<BufReader<TcpStream>>,
}

impl EventStream {
    pub(super) fn open(admin: &str, request: &'static str, body: &str, transcript: &mut Transcript<'_>) -> Self {
        let mut stream = TcpStream::connect(admin).expect("the agent answers");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let head = format!("{request} HTTP/1.1\r\nHost: {admin}\r\nContent-Type: application/json");
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("written");
        let mut events = Self { request, lines: BufReader::new(stream).lines() };
        transcript.note(format!("{request} => {:.3}", events.after("HTTP/1.1")));
        events
    }

    /// Notes the next event, and returns its data.
    pub(super) fn next(&mut self, transcript: &mut Transcript<'_>) -> Value {
        let name = self.after("event:");
        let data = serde_json::from_str(&self.after("data:")).expect("JSON");
        transcript.value(&format!("{} event {name}", self.request), &data);
        data
    }

    /// The rest of the next line that has this prefix.
    fn after(&mut self, prefix: &str) -> String {
        // Keep-alive comments would renew the socket's timeout for ever.
        let deadline = Instant::now() + TIMEOUT;
        let mut lines = self.lines.by_ref().map_while(Result::ok).take_while(|_| Instant::now() < deadline);
        let rest = lines.find_map(|line| Some(line.strip_prefix(prefix)?.trim().to_owned()));
        rest.unwrap_or_else(|| panic!("no {prefix:?} in the answer to {}", self.request))
    }
}
