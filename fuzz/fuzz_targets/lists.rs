//! Any text as the value of a flag or a variable.
#![no_main]

// Importing the crate would build an HTTP server for one parser.
#[expect(dead_code, reason = "the agent uses the rest")]
#[path = "../../crates/cluster-admin/src/list.rs"]
mod list;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let items = list::all(text.parse::<list::List<String>>());
    assert!(items.iter().all(|item| !item.is_empty() && item.trim() == item && !item.contains(',')));
    assert!(text.parse::<list::Pairs>().unwrap_or_default().0.iter().all(|(key, _)| !key.is_empty()));
    let pairs = list::Pairs::of_variable(text).unwrap_or_default();
    let _ = pairs.doubt();
    for (key, value) in pairs.0 {
        assert!(!key.is_empty() && key.trim() == key && value.trim() == value);
    }
});
