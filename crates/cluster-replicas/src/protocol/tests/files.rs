//! The layout file, the announcement and the fence: their bytes, and their parsers on bad input.

use bytes::Bytes;
use cluster_manager::Life;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{first, name, ring, slot};
use crate::protocol::agreement::{Ballot, Vote};
use crate::protocol::fence::{Fence, Refusal};
use crate::protocol::id::{DiskId, LayoutId};
use crate::protocol::layout::Phase;
use crate::protocol::notice::Notice;
use crate::protocol::parsers::check_parsers;
use crate::protocol::record::Record;

fn stored() -> Vec<u8> {
    std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/stored/0.10.0/layout.json")).unwrap()
}

/// A store that has copied for version 2, and has voted to switch.
fn sample() -> Record {
    let mut new = ring(&[0, 1, 3]).stores().to_vec();
    (new[2].place, new[2].zone, new[2].weight) = ("s2".to_owned(), "basel".to_owned(), 2);
    let copying = first(&[0, 1, 2]).copying_to(new.try_into().unwrap()).unwrap();
    let ballot = |round| Ballot { round, node: name(0), life: Life::new(1_800_000_000_000, 5) };
    let mut record = Record::new(name(1), slot(1).disk);
    record.adopt(Some(&copying));
    record.copied = 2;
    record.promised = Some(ballot(4));
    record.vote = Some(Vote { ballot: ballot(3), layout: copying.advanced().unwrap() });
    record
}

#[test]
fn the_layout_file_of_0_10_0_opens_whole() {
    let record = Record::decode_for(&name(1), &stored()).unwrap();
    assert_eq!(record, sample());
    assert_eq!(record.vote.unwrap().layout.phase(), Phase::Switching);
}

/// The JSON pointers of all values below this one.
fn pointers(value: &Value, at: &str) -> Vec<String> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, field)| (format!("{at}/{name}"), field)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, item)| (format!("{at}/{index}"), item)).collect(),
        _ => Vec::new(),
    };
    children.into_iter().flat_map(|(at, child)| pointers(child, &at).into_iter().chain([at])).collect()
}

#[test]
fn a_file_that_is_cut_short_or_lacks_a_field_or_has_an_unknown_one_is_refused() {
    let bytes = stored();
    assert!((0..bytes.trim_ascii_end().len()).step_by(7).all(|len| !check_parsers(&bytes[..len])));
    let whole: Value = serde_json::from_slice(&bytes).unwrap();
    for pointer in pointers(&whole, "") {
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        let mut file = whole.clone();
        let Some(fields) = file.pointer_mut(parent).unwrap().as_object_mut() else { continue };
        let value = fields.remove(field).unwrap();
        assert!(!check_parsers(file.to_string().as_bytes()), "without {pointer}");
        let fields = file.pointer_mut(parent).unwrap().as_object_mut().unwrap();
        fields.extend([(field.to_owned(), value), ("later".to_owned(), json!(1))]);
        assert!(!check_parsers(file.to_string().as_bytes()), "with a field beside {pointer}");
    }
}

#[test]
fn a_file_that_contradicts_itself_or_comes_from_a_later_release_says_so() {
    let cases = [
        ("/format", json!(2), "Run the release that wrote it"),
        ("/copied", json!(3), "a version that it lacks"),
        ("/disk", json!("+000000000000001"), "16 hexadecimal digits"),
        ("/layout/phase", json!("stable"), "a second ring"),
        ("/layout/version", json!(u64::MAX), "not a version"),
        ("/layout/ring", json!([]), "1 to 512 stores"),
        ("/layout/ring/1/disk", json!("0000000000000000"), "shares the disk"),
        ("/vote/layout/version", json!(4), "not for a successor"),
        ("/vote/layout/id", json!("0000000000000008"), "not for a successor"),
    ];
    for (pointer, value, reason) in cases {
        let mut file: Value = serde_json::from_slice(&stored()).unwrap();
        *file.pointer_mut(pointer).unwrap() = value;
        let error = Record::decode(file.to_string().as_bytes()).unwrap_err();
        assert!(error.contains(reason), "{pointer}: {error}");
    }
}

/// The expected bytes follow `docs/dev/layouts.md`.
#[test]
fn the_bytes_on_the_wire_are_the_documented_ones() {
    let notice = Notice {
        disk: DiskId::new(0xab),
        id: Some(LayoutId::new(7)),
        version: 300,
        copied: 2,
        is_deleting: true,
        is_failing: false,
    };
    let bytes = b"\x1000000000000000ab\x01\x100000000000000007\xac\x02\x02\x01\x00";
    assert_eq!(notice.encode(), bytes);
    assert_eq!(Notice::decode(&[&bytes[..], b"a later field"].concat()), Some(notice));

    let fence = Fence { id: LayoutId::new(5), version: 0, disk: DiskId::new(5), hash: 0x0102 };
    assert_eq!(fence.encode().map(|field| [field[0], field[1]]), [[5, 0], [0, 0], [5, 0], [2, 1]]);
    // The first output of SplitMix64 for the seed 0.
    let mark = 0xe220_a839_7b1d_cdaf_u64;
    assert_eq!(fence.seal(Ok("hi".into())), [&b"hi"[..], &mark.to_le_bytes()].concat());
    assert_eq!(fence.seal(Err(Refusal::Ahead)), [&[2][..], &(!mark).to_le_bytes()].concat());
}

#[test]
fn a_reply_confirms_only_the_fence_that_it_was_sealed_for() {
    let fence = Fence::new(&first(&[0]), slot(0).disk, 9);
    let others = [
        Fence { version: 2, ..fence },
        Fence { disk: DiskId::new(1), ..fence },
        Fence { id: LayoutId::new(8), ..fence },
    ];
    for other in others {
        assert_eq!(fence.unseal(&mut other.seal(Ok("hi".into()))), Err(Refusal::Unchecked));
    }
    for refusal in [Refusal::Behind, Refusal::Ahead, Refusal::OtherDisk, Refusal::OtherLayout, Refusal::Deleting] {
        assert_eq!(fence.unseal(&mut fence.seal(Err(refusal))), Err(refusal));
    }
    assert_eq!(fence.unseal(&mut Bytes::new()), Err(Refusal::Unchecked));
}

#[test]
fn damaged_files_and_notices_are_read_or_refused() {
    outside_tools::check_parser("layouts", check_parsers);
}

fn any_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        prop::sample::select(vec![0, 1, 2, 3, 255, 1_001, u64::MAX / 2, u64::MAX]).prop_map(Value::from),
        "(s[0-4]|0{15}[0-9a-f]|stable|copying|switching|.{0,4})".prop_map(Value::from),
    ]
}

proptest! {
    #[test]
    fn no_bytes_make_a_parser_panic(bytes: Vec<u8>) {
        prop_assert!(!check_parsers(&bytes));
    }

    #[test]
    fn a_file_with_other_values_is_refused_or_usable(
        edits in prop::collection::vec((any::<prop::sample::Index>(), any_value()), 1..3),
    ) {
        let mut file: Value = serde_json::from_slice(&stored()).unwrap();
        for (index, value) in edits {
            let pointer = index.get(&pointers(&file, "")).clone();
            *file.pointer_mut(&pointer).unwrap() = value;
        }
        let bytes = file.to_string().into_bytes();
        prop_assert_eq!(check_parsers(&bytes), Record::decode(&bytes).is_ok());
    }
}
