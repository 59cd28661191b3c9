//! The schedules that releases have saved, kept in `dev/stored`, open whole.

use std::path::Path;

use cluster_testkit::internal::Saved;
use serde_json::Value;

/// `kept` may have further fields.
fn assert_kept(stored: &Value, kept: &Value, at: &str) {
    match stored {
        Value::Object(fields) => {
            for (name, value) in fields {
                assert_kept(value, &kept[name], &format!("{at}.{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(kept.as_array().map(Vec::len), Some(items.len()), "{at}");
            for (index, item) in items.iter().enumerate() {
                assert_kept(item, &kept[index], &format!("{at}[{index}]"));
            }
        }
        _ => assert_eq!(kept, stored, "{at}"),
    }
}

#[test]
fn a_schedule_of_0_1_keeps_all_its_values() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/stored/0.1/schedule.json");
    let stored = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let kept = serde_json::to_value(Saved::load(&file).unwrap()).unwrap();
    assert_kept(&stored, &kept, "");
}
