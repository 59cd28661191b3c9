//! Member keys that every agent writes, and that every agent must then read exactly as they were written.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::agents::name;
use super::traffic::{post, request};
use crate::agent::{TIMEOUT, within};

pub(super) struct Keys {
    sockets: Vec<PathBuf>,
    /// The member, the key and the value.
    expected: BTreeSet<[String; 3]>,
    pub(super) batches: usize,
}

impl Keys {
    pub(super) const fn new(sockets: Vec<PathBuf>) -> Self {
        Self { sockets, expected: BTreeSet::new(), batches: 0 }
    }

    /// The keys of a process end with it.
    pub(super) fn forget(&mut self, agent: usize) {
        self.expected.retain(|[node, ..]| *node != name(agent));
    }

    /// Each agent overwrites a key, replaces one by another, and adds one that later processes must catch up on.
    pub(super) fn write(&mut self) {
        let removed = format!("brief/{}", self.batches);
        self.batches += 1;
        let keys = ["latest".to_owned(), format!("brief/{}", self.batches), format!("lasting/{}", self.batches)];
        self.expected.retain(|[_, key, _]| *key != removed && !keys.contains(key));
        for (agent, socket) in self.sockets.iter().enumerate() {
            let value = format!("batch {} of {}", self.batches, name(agent));
            let set = Value::from_iter(keys.iter().map(|key| (key.as_str(), value.as_str())));
            post(socket, "/kv", &json!({ "set": set, "remove": [removed] }).to_string()).expect("the keys are set");
            self.expected.extend(keys.iter().map(|key| [name(agent), key.clone(), value.clone()]));
        }
    }

    pub(super) fn await_convergence(&self) {
        let fields =
            |entry: &Value| ["node", "key", "value"].map(|field| entry[field].as_str().expect(field).to_owned());
        for (agent, socket) in self.sockets.iter().enumerate() {
            within(TIMEOUT, || {
                let entries: Vec<Value> = serde_json::from_str(&request(socket, "GET", "/kv", "")?).expect("a list");
                let read = BTreeSet::from_iter(entries.iter().map(fields));
                if read == self.expected {
                    return Ok(());
                }
                Err(format!("{} lacks {:?}, and has {:?}", name(agent), &self.expected - &read, &read - &self.expected))
            });
        }
    }
}
