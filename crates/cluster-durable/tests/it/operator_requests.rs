//! Requests that an operator writes as JSON.

use std::collections::{BTreeMap, HashSet};

use cluster_durable::{Channel, Entity, HandlerError, Turn, UnknownFields};
use cluster_manager::internal::layers::LayerError;
use cluster_testkit::StoreFault;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fleet::{Fleet, MS, S, SHARDS};
use crate::node::Log;
use crate::wrapper::Abilities;

#[derive(Serialize, Deserialize)]
enum Request {
    Plain {
        #[serde(alias = "sum")]
        amount: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    },
    Carrying {
        #[serde(flatten)]
        unknown: UnknownFields,
    },
    Nested(Vec<BTreeMap<u32, Tagged>>),
    Set {
        names: HashSet<String>,
    },
    Wide {
        number: u128,
    },
    Free(Value),
    Rejected,
    Forbidden,
    Panicking,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Unit,
}

/// Replies with the number of the key's requests.
struct Counts;

impl Entity for Counts {
    const CHANNEL: Channel = Channel(100);
    type State = u32;
    type Request = Request;
    type Reply = u32;

    async fn handle(&self, _: &mut Turn<Self>, count: &mut u32, request: Request) -> Result<u32, HandlerError> {
        *count += 1;
        if matches!(request, Request::Rejected) { Err(HandlerError::rejected("not today")) } else { Ok(*count) }
    }

    fn operator_may_ask(request: &Request) -> bool {
        match request {
            Request::Forbidden => false,
            Request::Panicking => std::panic::resume_unwind(Box::new("as ordered")),
            _ => true,
        }
    }
}

fn two_servers() -> Fleet {
    let mut fleet = Fleet::without_servers(SHARDS, MS, Abilities::All);
    for node in [1, 2] {
        fleet.start_with(node, Counts, SHARDS).unwrap();
    }
    fleet.world.run_for(15 * S);
    fleet
}

fn ask(fleet: &mut Fleet, node: usize, id: &str, request: &str) -> Result<Value, String> {
    let answer = fleet.call(node, "ask", &[("key", "k"), ("id", id), ("request", request), ("operator", "ops")]);
    answer.map(|mut answer| answer["reply"].take()).map_err(|error| format!("{error:?}"))
}

#[test]
fn an_operators_request_is_applied_once_through_any_node_and_logged_without_its_content() {
    let (log, _guard) = Log::capture();
    let mut fleet = two_servers();
    let request = r#"{"Plain": {"amount": 1, "note": "private"}}"#;
    fleet.store.set_fault(Some(StoreFault::LostReplies { one_in: 2 }));
    for node in [1, 2, 1] {
        assert_eq!(ask(&mut fleet, node, "first", request), Ok(json!(1)));
    }
    assert!(ask(&mut fleet, 1, "first", r#"{"Free": 1}"#).unwrap_err().contains("this id and other contents"));
    fleet.store.set_fault(Some(StoreFault::Down));
    assert!(ask(&mut fleet, 1, "second", request).unwrap_err().contains("repeat it with the same id"));
    fleet.store.set_fault(None);
    assert_eq!(ask(&mut fleet, 2, "second", request), Ok(json!(2)));

    let text = log.text();
    for event in ["an operator sends a request", "request is applied", "request has changed nothing"] {
        let line = text.lines().find(|line| line.contains(event)).unwrap_or_else(|| panic!("no {event:?}"));
        assert!(line.ends_with(r#"group="texts" key="k" id="first" operator="ops""#), "{line}");
    }
    assert!(!text.contains("private"));
}

#[test]
fn a_group_takes_no_request_from_an_operator_unless_its_program_allows_it() {
    let mut fleet = Fleet::new();
    assert!(ask(&mut fleet, 1, "id", r#"[{"Append": "x"}]"#).unwrap_err().contains("operator_may_ask"));
    assert_eq!(fleet.text("k"), "");
}

#[test]
fn json_that_does_not_fit_or_has_an_unknown_field_is_refused_and_changes_nothing() {
    let mut fleet = two_servers();
    let many = json!({ "Free": vec![json!({ "a": 1 }); 256] }).to_string();
    let long = json!({ "Free": "x".repeat(65_536) }).to_string();
    for (request, words) in [
        ("", "not valid JSON"),
        (r#"{"Free": 1} {"Free": 2}"#, "not valid JSON"),
        (&"[".repeat(60_000), "not valid JSON"),
        (r#"{"Plan": {}}"#, "unknown variant"),
        (r#"{"Plain": {}}"#, "missing field"),
        (r#"{"Plain": {"amount": 256}}"#, "expected u8"),
        (r#"{"Plain": {"amount": 1, "amount": 2}}"#, "duplicate field"),
        (r#"{"Plain": {"amount": 1, "notes": "a"}}"#, "/Plain/notes"),
        (r#"{"Plain": {"amount": 1, "is_paid": false}}"#, "/Plain/is_paid"),
        (r#"{"Plain": {"amount": 1, "a/~": null}}"#, "/Plain/a~1~0"),
        (r#"{"Carrying": {"more": 1}}"#, "/Carrying/more"),
        (r#"{"Nested": [{}, {"7": {"kind": "Unit", "more": {}}}]}"#, "/Nested/1/7/more"),
        (r#"{"Set": {"names": ["a", "b", "c", "d"], "more": 0}}"#, "/Set/more"),
        (r#"{"Wide": {"number": 99999999999999999999999, "more": 0}}"#, "cannot be checked"),
        (&many, "over 256 fields"),
        (&long, "at most 65536"),
        (r#""Rejected""#, "not today"),
        (r#""Forbidden""#, "operator_may_ask"),
        (r#""Panicking""#, "panicked"),
    ] {
        let refused = ask(&mut fleet, 1, "id", request).unwrap_err();
        assert!(refused.contains(words), "{words}: {refused}");
    }
    assert!(ask(&mut fleet, 1, "", r#"{"Free": 1}"#).unwrap_err().contains("the id has 0 bytes"));
    let nameless = fleet.call(1, "ask", &[("key", "k"), ("id", "id"), ("request", r#"{"Free": 1}"#)]);
    assert!(matches!(nameless, Err(LayerError::Conflict(words)) if words.contains("names no operator")));

    let fitting = [
        r#"{"Plain": {"sum": 1, "note": null}}"#,
        r#"{"Carrying": {}}"#,
        r#"{"Nested": [{"7": {"kind": "Unit"}}]}"#,
        r#"{"Set": {"names": ["a", "b", "c", "d"]}}"#,
        r#"{"Free": {"": {"any": null}}}"#,
    ];
    for (count, request) in (1..).zip(fitting) {
        assert_eq!(ask(&mut fleet, 1, request, request), Ok(json!(count)));
    }
}
