//! Follows the journal that the processes of `tests/programs/shard_server.rs` keep of one shard, and checks each line.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use serde::Deserialize;

#[derive(Debug, Deserialize)]
struct Line {
    node: String,
    version: String,
    #[serde(flatten)]
    event: Event,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Event {
    Loaded { token: u64, is_passed: bool },
    Handled { token: u64, id: String, count: usize },
    Answered { id: String, count: usize },
    Failed { id: String, is_unsent: bool, error: String },
}

#[derive(Default)]
struct Owner {
    node: String,
    version: String,
    token: u64,
}

pub(super) struct Journal {
    shard: usize,
    file: BufReader<File>,
    /// The beginning of a line whose end is not written yet.
    partial: String,
    owner: Owner,
    /// By request: the member that handled it, and the count that it got.
    pub(super) handled: BTreeMap<String, (String, usize)>,
    /// By caller: the member that answered it last.
    pub(super) answered_by: BTreeMap<String, String>,
    /// The versions of the former and the next owner, for each move that took the state along.
    pub(super) handovers: Vec<[String; 2]>,
    pub(super) failures: Vec<String>,
}

impl Journal {
    pub(super) fn create(dir: &Path, shard: usize) -> Self {
        let file = File::create_new(dir.join(format!("shard-{shard}.jsonl"))).expect("a new file");
        Self {
            shard,
            file: BufReader::new(file),
            partial: String::new(),
            owner: Owner::default(),
            handled: BTreeMap::new(),
            answered_by: BTreeMap::new(),
            handovers: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Checks the lines that were added since the last call.
    pub(super) fn catch_up(&mut self) {
        while self.file.read_line(&mut self.partial).expect("it can be read") > 0 && self.partial.ends_with('\n') {
            let line = std::mem::take(&mut self.partial);
            self.check(&line);
        }
    }

    fn check(&mut self, line: &str) {
        let Line { node, version, event } = serde_json::from_str(line).expect(line);
        let place = format!("shard {}, owned by {} with {}: {line}", self.shard, self.owner.node, self.owner.token);
        match event {
            Event::Loaded { token, is_passed } => {
                assert!(token > self.owner.token, "the token did not rise in {place}");
                if is_passed {
                    self.handovers.push([self.owner.version.clone(), version.clone()]);
                }
                self.owner = Owner { node, version, token };
            }
            Event::Handled { token, id, count } => {
                assert!(node == self.owner.node && token == self.owner.token, "a second owner in {place}");
                assert!(self.handled.insert(id, (node, count)).is_none(), "a request was handled twice in {place}");
                assert_eq!(count, self.handled.len(), "the state is wrong in {place}");
            }
            Event::Answered { id, count } => {
                let (server, given) = self.handled.get(&id).unwrap_or_else(|| panic!("nobody has handled {place}"));
                assert_eq!(count, *given, "the reply is wrong in {place}");
                self.answered_by.insert(node, server.clone());
            }
            Event::Failed { id, is_unsent, error } => {
                assert!(!is_unsent || !self.handled.contains_key(&id), "an unsent request was handled in {place}");
                self.failures.push(format!("{node} ({version}) to shard {}: {error}", self.shard));
            }
        }
    }
}
