//! Transcodes stored states and messages from MessagePack to JSON for operators, without knowing their Rust types.
//!
//! The result is only for display: bytes become hexadecimal, and the keys of maps become text. A damaged row must give
//! an error, and never a panic. The view `durable_json_states` does the same in SQL, so change both together.

use rmpv::Value as Packed;
use serde_json::{Map, Value};

use super::record::Record;

/// `rmpv` counts two or three levels for each list or map, and no stored value nests more than 128 of them.
const DEPTH_MAX: usize = 400;

/// `serde_json` reads 128 levels, and an answer takes some of them.
const SHOWN_DEPTH_MAX: usize = 120;

/// The version of a record, and its value.
pub(crate) fn of_record(bytes: &[u8]) -> Result<(u32, Value), String> {
    let Record { version, mut value, .. } = Record::read(bytes)?;
    match rmpv::decode::read_value_with_max_depth(&mut value, DEPTH_MAX) {
        Ok(packed) if depth(&packed) > SHOWN_DEPTH_MAX => Err("it is nested too deeply to be shown as JSON".into()),
        Ok(packed) if value.is_empty() => Ok((version, convert(packed))),
        _ => Err("its row is damaged, and holds no MessagePack".into()),
    }
}

fn depth(packed: &Packed) -> usize {
    let inner = match packed {
        Packed::Array(items) => items.iter().map(depth).max(),
        Packed::Map(entries) => entries.iter().map(|(_, value)| depth(value)).max(),
        _ => return 0,
    };
    1 + inner.unwrap_or(0)
}

fn convert(packed: Packed) -> Value {
    match packed {
        Packed::Nil => Value::Null,
        Packed::Boolean(flag) => flag.into(),
        Packed::Integer(number) => number.as_u64().map_or_else(|| number.as_i64().into(), Value::from),
        // The number is converted through its digits, because a cast would show 0.1 as 0.10000000149011612.
        Packed::F32(number) => number.to_string().parse::<f64>().ok().into(),
        Packed::F64(number) => number.into(),
        Packed::String(text) => String::from_utf8_lossy(text.as_bytes()).into(),
        Packed::Binary(bytes) | Packed::Ext(_, bytes) => hex::encode(bytes).into(),
        Packed::Array(items) => items.into_iter().map(convert).collect(),
        Packed::Map(entries) => {
            Map::from_iter(entries.into_iter().map(|(key, value)| (name(key), convert(value)))).into()
        }
    }
}

fn name(key: Packed) -> String {
    // A nested key is not shown as JSON, whose escapes would double at each level.
    if key.is_array() || key.is_map() {
        return key.to_string();
    }
    match convert(key) {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::encoding::format;

    fn stored(value: &[u8]) -> Result<(u32, Value), String> {
        of_record(&Record { version: 3, revision: 1, value }.to_bytes())
    }

    #[test]
    fn every_kind_of_value_is_shown() {
        let maps = (BTreeMap::from([(7, ())]), BTreeMap::from([((1, "a"), true)]));
        let value = (u64::MAX, i64::MIN, 0.1_f32, f64::NAN, "a\0é", bytes::Bytes::from("A"), maps);
        let meant = json!([u64::MAX, i64::MIN, 0.1, null, "a\0é", "41", [{ "7": null }, { "[1, \"a\"]": true }]]);
        assert_eq!(stored(&format::encode("it", &value, usize::MAX).unwrap()), Ok((3, meant)));
    }

    #[test]
    fn damaged_bytes_are_an_error() {
        let nested = |depth| [vec![0x91; depth], vec![0xc0]].concat();
        assert!(stored(&nested(120)).is_ok() && stored(&nested(121)).is_err());
        for value in [&b""[..], b"\x01\x01", b"\xdd\xff\xff\xff\xff", b"\xdb\xff\xff\xff\xff", &nested(100_000)] {
            assert!(stored(value).is_err());
        }
        assert!(of_record(b"short").is_err());
    }
}
