//! Rewrites schemas into the part of JSON Schema that the usual generators of clients get right.

use schemars::Schema;
use schemars::transform::transform_subschemas;
use serde_json::{Map, Value, json};

pub(super) fn rewrite(schema: &mut Schema) {
    transform_subschemas(&mut rewrite, schema);
    use_signed_format(schema);
    for keyword in ["oneOf", "anyOf"] {
        let variants = schema.get(keyword).and_then(Value::as_array);
        if let Some(Value::Object(merged)) = variants.and_then(|variants| merge(variants)) {
            schema.remove(keyword);
            schema.ensure_object().extend(merged);
        }
    }
}

/// OpenAPI knows only `int32` and `int64`, and generators take any other format for 32 bits.
fn use_signed_format(schema: &mut Schema) {
    let format = match schema.get("format").and_then(Value::as_str) {
        Some("int8" | "uint8" | "int16" | "uint16") => "int32",
        Some("int" | "uint" | "uint32" | "uint64") => "int64",
        _ => return,
    };
    schema.insert("format".to_owned(), format.into());
    if schema.get("maximum").is_some_and(|maximum| !maximum.is_i64()) {
        schema.remove("maximum");
    }
}

/// One schema for all variants of an enum. Generators fail on unions, or pick the wrong variant.
fn merge(variants: &[Value]) -> Option<Value> {
    if variants.iter().all(|variant| variant["type"] == "object") {
        return merge_objects(variants);
    }
    let mut values = Vec::new();
    for variant in variants {
        match variant.get("const") {
            Some(value) => values.push(value),
            None => values.extend(variant["enum"].as_array()?),
        }
    }
    values.iter().all(|value| value.is_string()).then(|| json!({ "type": "string", "enum": values }))
}

/// A field is required if all variants require it. `None` if they disagree about its type.
fn merge_objects(variants: &[Value]) -> Option<Value> {
    let mut fields = Map::new();
    for variant in variants {
        for (name, schema) in variant["properties"].as_object()? {
            let known = fields.entry(name).or_insert_with(|| schema.clone());
            if known != schema {
                *known = merge(&[known.take(), schema.clone()])?;
            }
        }
    }
    let requires =
        |variant: &Value, name: &str| variant["required"].as_array().is_some_and(|all| all.contains(&name.into()));
    let required = Vec::from_iter(fields.keys().filter(|name| variants.iter().all(|variant| requires(variant, name))));
    Some(json!({ "type": "object", "properties": fields, "required": required }))
}
