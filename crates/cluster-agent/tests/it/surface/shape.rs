//! The type of some JSON values, written as in TypeScript.

use std::collections::BTreeSet;

use serde_json::Value;

use super::description::Description;

/// What is inside these fields is the wallet's, and no part of the agent.
const OF_APPLICATION: [&str; 2] = ["state", "request"];

/// A field that only some of the values have ends with `?`.
pub(super) fn of(values: &[&Value], description: &Description) -> String {
    let types: BTreeSet<&str> = values.iter().map(|value| type_of(value)).collect();
    let shapes = types.into_iter().map(|name| {
        let alike: Vec<&Value> = values.iter().copied().filter(|value| type_of(value) == name).collect();
        match name {
            "array" => {
                let items: Vec<&Value> = alike.iter().filter_map(|value| value.as_array()).flatten().collect();
                format!("[{}]", of(&items, description))
            }
            "object" => description.name_of(&alike).unwrap_or_else(|| fields(&alike, description)),
            scalar => scalar.to_owned(),
        }
    });
    shapes.collect::<Vec<_>>().join(" | ")
}

fn fields(objects: &[&Value], description: &Description) -> String {
    let names: BTreeSet<&String> =
        objects.iter().filter_map(|object| object.as_object()).flat_map(|object| object.keys()).collect();
    let fields = names.into_iter().map(|name| {
        let values: Vec<&Value> = objects.iter().filter_map(|object| object.get(name)).collect();
        let mark = if values.len() < objects.len() { "?" } else { "" };
        let is_opaque = OF_APPLICATION.contains(&name.as_str()) && values.iter().all(|value| value.is_object());
        format!("{name}{mark}: {}", if is_opaque { "object".to_owned() } else { of(&values, description) })
    });
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}

/// As JSON Schema names it.
pub(super) const fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
