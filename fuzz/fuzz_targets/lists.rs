//! Any text as the value of a flag or a variable.
#![no_main]

// The agent is a program, so its reader cannot be imported.
#[path = "../../crates/cluster-agent/src/list.rs"]
mod list;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let items = list::all(text.parse::<list::List<String>>());
    assert!(items.iter().all(|item| !item.is_empty() && item.trim() == item && !item.contains(',')));
    for (key, _) in text.parse::<list::Pairs>().unwrap_or_default().0 {
        assert!(!key.is_empty());
    }
});
