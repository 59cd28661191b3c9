//! Keeps users' data, such as entity keys and the errors of handlers, from all but operators.
//!
//! A node leaves the data out of its own answers, and out of its replies to a member unless that member says that it asks
//! for an operator. A member of 0.9.0 never says so, and always replies with the data, so the node that asks filters again.

use cluster_manager::Context;
use cluster_manager::health::{Health, Problem};
use cluster_manager::internal::is_private;
use serde_json::{Map, Value};

/// A member's call with this header is made for an operator.
pub(crate) const OPERATOR_HEADER: &str = "cluster-for-operator";

/// A request over HTTP with this header gets the answer for a reader, whatever the caller's role.
pub const READER_HEADER: &str = "cluster-as-reader";

/// The kinds whose texts quote users' data in 0.9.0.
const PRIVATE_IN_0_9_0: [&str; 8] = [
    "durable_field_dropped",
    "durable_key_fails",
    "durable_key_hot",
    "durable_key_overloaded",
    "durable_message_crashes",
    "durable_message_fails",
    "durable_messages_late",
    "durable_state_large",
];

/// How 0.9.0 begins the text of each of those kinds.
const PREFIX_IN_0_9_0: &str = "in the group \"";

/// Whom an answer is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Reader,
    Operator,
}

impl Audience {
    /// That of a member's call. The member has checked its visitor's role.
    pub(crate) fn of_call(context: &Context) -> Self {
        if context.headers().get(OPERATOR_HEADER).is_some() { Self::Operator } else { Self::Reader }
    }

    /// This node's problems.
    pub(crate) fn problems(self, health: &Health) -> Vec<Problem> {
        let mut problems = health.diagnose();
        for problem in problems.iter_mut().filter(|problem| is_private(problem) && self == Self::Reader) {
            problem.text = withheld(problem.kind.as_str());
        }
        problems
    }

    /// Filters the problems that a member has sent. Their kinds are missing if it has no group of the layer that was asked for.
    pub(crate) fn filter_reply(self, texts: &mut [String], kinds: &[String]) {
        if self == Self::Operator {
            return;
        }
        for (index, text) in texts.iter_mut().enumerate() {
            match kinds.get(index) {
                Some(kind) if PRIVATE_IN_0_9_0.contains(&kind.as_str()) => *text = withheld(kind),
                None if text.starts_with(PREFIX_IN_0_9_0) => *text = withheld("a problem of durable state"),
                _ => {}
            }
        }
    }

    /// Filters the status of a layer's group. `shown` has the texts of its node's problems for this audience.
    ///
    /// It keeps only what is known to be harmless, so a field that a layer adds is hidden unless it is a number or a flag.
    pub(crate) fn filter_status(self, status: &mut Map<String, Value>, shown: &[String]) {
        if self == Self::Operator {
            return;
        }
        for (name, value) in status {
            match (name.as_str(), value) {
                ("group" | "history" | "node_problem_kinds", _) | (_, Value::Number(_) | Value::Bool(_)) => {}
                ("problems", Value::Array(problems)) => problems.iter_mut().for_each(|it| filter_problem(it, shown)),
                // The commands of 0.9.0 need a list to stay one.
                (_, Value::Array(list)) => list.clear(),
                (_, value) => *value = Value::Null,
            }
        }
    }
}

fn filter_problem(problem: &mut Value, shown: &[String]) {
    let kind = problem["kind"].as_str().unwrap_or_default();
    let text = shown.iter().find(|text| problem["text"] == **text).cloned().unwrap_or_else(|| withheld(kind));
    *problem = serde_json::json!({ "kind": kind, "text": text });
}

fn withheld(what: &str) -> String {
    format!("{what}: its details may have users' data: ask as an operator to see them, or read the node's log")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OF_KEY: &str = r#"in the group "g", a request for the key "ann" failed: no"#;
    const OF_STORE: &str = r#"in the group "g", the store cannot be read"#;

    #[test]
    fn a_reader_gets_no_key_from_a_member_of_0_9_0_even_if_the_kinds_are_missing() {
        let filtered = |audience: Audience, kinds: &[&str]| {
            let mut texts = [OF_KEY, OF_STORE, "the node is leaving"].map(String::from);
            audience.filter_reply(&mut texts, &Vec::from_iter(kinds.iter().map(ToString::to_string)));
            texts.map(|text| !text.contains("ask as an operator"))
        };
        let kinds = ["durable_key_fails", "durable_store_fails", "leaving"];
        assert_eq!(filtered(Audience::Reader, &kinds), [false, true, true]);
        assert_eq!(filtered(Audience::Reader, &[]), [false, false, true]);
        assert_eq!(filtered(Audience::Operator, &kinds), [true; 3]);
    }

    #[test]
    fn a_reader_sees_of_a_status_only_what_is_known_to_be_harmless() {
        let of_store = json!({ "kind": "durable_store_fails", "text": OF_STORE });
        let mut status = json!({
            "group": "g", "failing": 1, "is_store_failing": true, "history": { "commit_ms": [1.5, null] },
            "busiest_keys": [{ "key": "ann", "requests_per_second": 3 }], "last_error": "ann",
            "new_text": "ann", "new_list": ["ann"], "new_map": { "ann": 1 },
            "problems": [of_store, { "kind": "new_kind", "text": OF_KEY, "new_field": "ann" }],
        });
        Audience::Reader.filter_status(status.as_object_mut().unwrap(), &[OF_STORE.into()]);
        let expected = json!({
            "group": "g", "failing": 1, "is_store_failing": true, "history": { "commit_ms": [1.5, null] },
            "busiest_keys": [], "last_error": null, "new_text": null, "new_list": [], "new_map": null,
            "problems": [of_store, { "kind": "new_kind", "text": withheld("new_kind") }],
        });
        assert_eq!(status, expected);
    }
}
