//! Parses a request that a person has written as JSON, and refuses any field that its type ignores.
//!
//! Serde skips unknown fields, so a misspelt one would leave its default in place. A round trip cannot find them, since
//! aliases and skipped defaults vanish too. So each field is *probed*: its value is replaced, and if the request stays
//! the same, the type does not read it. That also sees through `flatten`, `tag` and `untagged`.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::format::{self, is_permutation};
use super::unknown_fields::carrier::without_carried;

/// Each probe decodes the whole request, so the product of these bounds the work.
const LEN_MAX: usize = 64 * 1024;
const FIELDS_MAX: usize = 256;

const PROBE: &str = "\0cluster-durable probe\0";

pub(crate) fn parse<T: Serialize + DeserializeOwned>(json: &str) -> Result<T, String> {
    format::check_size("the request", json.as_bytes(), LEN_MAX)?;
    let given = serde_json::from_str(json).map_err(|error| format!("the request is not valid JSON: {error}"))?;
    let request = serde_json::from_str(json)
        .map_err(|error| format!("the request does not fit its type: {}", format::printable(&error.to_string())))?;
    let encode = |json: &Value| format::encode("", &T::deserialize(json).ok()?, usize::MAX).ok();
    without_carried(|| check_fields(&given, &encode)).map(|()| request)
}

/// `encode` gives the bytes of the request that some JSON stands for.
fn check_fields(given: &Value, encode: &dyn Fn(&Value) -> Option<Bytes>) -> Result<(), String> {
    let mut fields = Vec::new();
    collect_fields(given, "", &mut fields)?;
    let meant = encode(given);
    let is_same = |json: &Value| encode(json).zip(meant.as_ref()).is_some_and(|(it, meant)| is_permutation(&it, meant));
    // Otherwise every probe would seem to make a difference.
    if !is_same(given) {
        return Err("the request's fields cannot be checked: write out those whose default varies, and use no integer of over 64 bits".into());
    }
    for field in fields {
        let mut probed = given.clone();
        *probed.pointer_mut(&field).expect("the field was found in this value") = PROBE.into();
        if is_same(&probed) {
            return Err(format!("the request's type has no field {field:?}: correct its name, or leave it out"));
        }
    }
    Ok(())
}

/// Lists the members of all objects as JSON pointers, the outer ones first.
fn collect_fields(value: &Value, pointer: &str, fields: &mut Vec<String>) -> Result<(), String> {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        collect_fields(item, &format!("{pointer}/{index}"), fields)?;
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        if fields.len() == FIELDS_MAX {
            return Err(format!("the request has over {FIELDS_MAX} fields: send it in parts"));
        }
        let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
        fields.push(pointer.clone());
        collect_fields(member, &pointer, fields)?;
    }
    Ok(())
}
