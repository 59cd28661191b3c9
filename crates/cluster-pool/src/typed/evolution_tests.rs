//! Tests of types that change between versions, and of serde's attributes in each encoding.
//!
//! Each version is a separate Rust type. A test encodes one and decodes another under the same name, as two programs
//! would. Expected bytes are part of the wire format: if they fail, the code is wrong.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;

use cluster_types::{Blame, Blamed};
use serde::Deserialize;
use serde_json::json;

use super::*;
use Encoding::{MessagePack, Postcard};

/// What a receiver that expects `To` makes of the value.
fn carried<To: Serialize + DeserializeOwned>(encoding: Encoding, value: &impl Serialize) -> Result<To, TypedError> {
    let (body, checksum) = encode_named("Job", encoding, value)?;
    decode_named("Job", encoding, &body, checksum)
}

/// MessagePack carries the value, and postcard's error contains `cause`.
fn needs_names<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, cause: &str) -> TypedError {
    assert_eq!(carried::<T>(MessagePack, value).as_ref(), Ok(value));
    let error = carried::<T>(Postcard, value).unwrap_err();
    assert!(error.to_string().contains(cause) && error.to_string().contains("Encoding::MessagePack"), "{error}");
    error
}

#[test]
fn the_attributes_of_serde_work_in_message_pack_and_are_named_by_postcard() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Tagged {
        // An address has a readable and a compact form. Inside these attributes serde always reads the readable one, so
        // the encoder must write that.
        Dial { addr: SocketAddr },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u32),
        Text(String),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        id: u8,
        #[serde(flatten)]
        rest: BTreeMap<String, SocketAddr>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        id: u8,
    }
    let addr = "10.0.0.1:7".parse().unwrap();
    for error in [
        needs_names(&json!({ "a": [1, -2, 0.5, null, "x"], "b": {} }), "`serde_json::Value`"),
        needs_names(&Tagged::Dial { addr }, "`tag`"),
        needs_names(&Untagged::Text("x".into()), "`untagged`"),
        needs_names(&Flat { id: 1, rest: [("a".into(), addr)].into() }, "flatten"),
    ] {
        assert!(error.blame() == Blame::CallerMisused && !error.to_string().contains("version"), "{error}");
    }
    needs_names(&Sparse { note: None, id: 7 }, "`skip_serializing_if`");
}

#[test]
fn optional_fields_come_and_go_in_both_directions() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        id: u32,
        dropped: Option<String>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        added: Option<Vec<u32>>,
        #[serde(default)]
        retries: u8,
        id: u32,
    }
    let (old, new) = (Old { id: 1, dropped: Some("x".into()) }, New { added: Some(vec![3]), retries: 4, id: 2 });
    assert_eq!(carried(MessagePack, &old), Ok(New { added: None, retries: 0, id: 1 }));
    assert_eq!(carried(MessagePack, &new), Ok(Old { id: 2, dropped: None }));
    let required = carried::<Old>(MessagePack, &json!({})).unwrap_err().to_string();
    assert!(required.contains("missing field `id`"), "{required}");
}

#[test]
fn a_type_that_denies_unknown_fields_refuses_a_new_one_only_if_it_is_set() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Old {
        id: u32,
    }
    #[derive(Serialize)]
    struct New {
        id: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        filter: Option<u32>,
    }
    assert_eq!(carried(MessagePack, &New { id: 1, filter: None }), Ok(Old { id: 1 }));
    let refused = carried::<Old>(MessagePack, &New { id: 1, filter: Some(2) }).unwrap_err().to_string();
    assert!(refused.contains("unknown field `filter`"), "{refused}");
}

/// By the specifications of both formats; the mark of `Order` is 0x9ad0.
#[test]
fn the_bytes_of_both_encodings_are_fixed_and_neither_is_read_as_the_other() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Order {
        n: u16,
    }
    let [short, named] =
        [Postcard, MessagePack].map(|encoding| encode_named("Order", encoding, &Order { n: 300 }).unwrap().0);
    assert_eq!(short[..], [0xd0, 0x9a, 0xac, 0x02]);
    assert_eq!(named[..], [0x2f, 0x65, 0x81, 0xa1, b'n', 0xcd, 0x01, 0x2c]);
    for (encoding, bytes) in [(Postcard, named), (MessagePack, short)] {
        let error = decode_named::<Order>("Order", encoding, &bytes, None).unwrap_err();
        assert_eq!(error, TypedError::OtherEncoding { name: "Order", encoding });
    }
}

#[test]
fn malformed_message_pack_is_an_error() {
    // 0x91 begins a list of one element. 0xdb and 0xdd begin a text and a list with a length of 32 bits. Below, 0xc1 is
    // never used in MessagePack, and `[1, 2]` is a value with a byte left over.
    let (deep, long_text, long_list) =
        (vec![0x91; 100_000], vec![0xdb, 255, 255, 255, 255], vec![0xdd, 255, 255, 255, 255]);
    assert!(matches!(decode::<serde_json::Value>(MessagePack, &deep, None), Err(TypedError::TooDeep { .. })));
    for bytes in [long_text, long_list, vec![], vec![0xc1], vec![1, 2]] {
        assert!(matches!(decode::<serde_json::Value>(MessagePack, &bytes, None), Err(TypedError::Decode { .. })));
    }
}

#[cfg(feature = "protobuf")]
#[test]
fn protobuf_evolves_by_its_own_rules() {
    use crate::message::encoding::Protobuf;
    #[derive(Clone, PartialEq, prost::Message)]
    struct Old {
        #[prost(uint32, tag = "1")]
        id: u32,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    struct New {
        #[prost(uint32, tag = "1")]
        id: u32,
        #[prost(string, optional, tag = "2")]
        note: Option<String>,
    }
    // The first example of protobuf's guide to its encoding, after its length.
    assert_eq!(encode(Postcard, &Protobuf(Old { id: 150 })).unwrap().0[..], [3, 0x08, 0x96, 0x01]);
    for encoding in [Postcard, MessagePack] {
        assert_eq!(carried(encoding, &Protobuf(Old { id: 1 })), Ok(Protobuf(New { id: 1, note: None })));
        assert_eq!(carried(encoding, &Protobuf(New { id: 2, note: Some("x".into()) })), Ok(Protobuf(Old { id: 2 })));
    }
}
