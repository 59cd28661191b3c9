//! The bytes that a node of 0.9.0 sends. This version must read them, and write the same.
//!
//! **Never edit these bytes.** They are no snapshots, so that no tool can accept a change.
//!
//! In postcard, 300 is the varint `ac 02`. In MessagePack, `80` plus its length begins a map, `90` a list, `a0` a text,
//! and `c4` bytes.

use std::fmt::Debug;

use cluster_manager::TypedRequest as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::appendix::{Answers, Appendix, announcement, header_of};
use super::extension::{Extension, Hint, KeyRange, Mend, Mended, Remedy};
use super::{Answer, Ask, Attempt, Call, Operation, Refusal};
use crate::encoding::format;
use crate::encoding::record::Record;

/// A newcomer's channel and request, and the replies if it was reached and if it was not. `arbiter::dial_back` checks them.
pub(crate) const DIAL_BACK: (u16, [&[u8]; 3]) = (65_534, [b"dial back", b"\x01", b"\x00"]);

/// The bodies of the two rows of `durable_nodes` in `dev/stored/0.9.0/replicas.sql`, through which the nodes also talk.
/// `arbiter::description` checks them.
pub(crate) const SERVER_ROW: &[u8] = b"\
    \x8f\xa4name\xa6killed\xa4life\xcf\x18\xfd:\xc33\xc0\xbfN\xa6handle\x00\xa9addresses\x91\xae127.0.0.1:7946\
    \xa6socket\xbf2e364eddd86264b7\x20127.0.0.1:7946\xaadials_back\xc3\xacreserved_for\xc0\xa7cluster\
    \xa7default\xa6tokens\x91\xa8c6501a1d\xafpause_budget_ms\xcd\x18\x9c\xa9is_server\xc3\xa6groups\x92\
    \x01\x02\xa9unreached\x90\xb3spares_last_servers\xc3\xa8departed\x90";
pub(crate) const RESERVATION_ROW: &[u8] = b"\
    \x8f\xa4name\xa0\xa4life\x00\xa6handle\x00\xa9addresses\x90\xa6socket\xa0\xaadials_back\xc2\xacreserved_for\
    \x8f\xa4name\xa6killed\xa4life\x00\xa6handle\x00\xa9addresses\x90\xa6socket\xbf2e364eddd86264b7\x20127.0.0.1:7947\
    \xaadials_back\xc2\xacreserved_for\xc0\xa7cluster\xa7default\xa6tokens\x91\xa8c6501a1d\xafpause_budget_ms\
    \x00\xa9is_server\xc2\xa6groups\x90\xa9unreached\x90\xb3spares_last_servers\xc2\xa8departed\x90\xa7cluster\
    \xa0\xa6tokens\x90\xafpause_budget_ms\x00\xa9is_server\xc2\xa6groups\x90\xa9unreached\x90\xb3spares_last_servers\
    \xc2\xa8departed\x90";

const ATTEMPT: Option<Attempt> = Some(Attempt { token: 5, expires: 6, is_repeat: true });

fn assert_postcard<T: Debug + PartialEq + Serialize + DeserializeOwned>(value: &T, bytes: &[u8]) {
    assert_eq!(postcard::to_vec(value).unwrap(), bytes, "{value:?}");
    assert_eq!(&postcard::from_bytes::<T>(bytes).unwrap(), value);
}

fn assert_message_pack<T: Debug + PartialEq + Serialize + DeserializeOwned>(value: &T, bytes: &[u8]) {
    assert_eq!(format::encode("it", value, usize::MAX).unwrap(), bytes, "{value:?}");
    assert_eq!(&format::decode::<T>("it", bytes).unwrap(), value);
}

#[test]
fn calls_keep_their_bytes() {
    assert_eq!(Call::name(), "cluster-durable");
    let ask =
        |attempt| Operation::Ask(Ask { id: "i".into(), attempt, version: 2, request: "r".into(), ..Ask::default() });
    for (operation, bytes) in [
        (ask(ATTEMPT), &b"\x00\x01i\x01\x05\x06\x01\x02\x01r"[..]),
        (ask(None), b"\x00\x01i\x00\x02\x01r"),
        (Operation::Read { unless: Some(7) }, b"\x01\x01\x07"),
        (Operation::Read { unless: None }, b"\x01\x00"),
    ] {
        assert_postcard(&Call { key: "k".into(), patience_ms: 300, operation }, &[b"\x01k\xac\x02", bytes].concat());
    }
    let with_unread = Ask { unread: [1].into(), ..Ask::default() };
    assert_eq!(postcard::to_vec(&with_unread).unwrap(), [0; 4], "a plain ask has no room for the unread fields");
}

#[test]
fn answers_keep_their_bytes() {
    let record = Record { version: 2, revision: 7, value: b"\xc0" };
    for (outcome, bytes) in [
        (Ok("r".into()), &b"\x00\x01r"[..]),
        (Ok(record.to_bytes()), b"\x00\x0d\0\0\0\x02\0\0\0\0\0\0\0\x07\xc0"),
        (Err(Refusal::Rejected("w".into())), b"\x01\x00\x01w"),
        (Err(Refusal::Failed("w".into())), b"\x01\x01\x01w"),
        (Err(Refusal::IdReused), b"\x01\x02"),
        (Err(Refusal::Expired), b"\x01\x03"),
        (Err(Refusal::Busy), b"\x01\x04"),
        (Err(Refusal::Full("w".into())), b"\x01\x05\x01w"),
        (Err(Refusal::Again("w".into())), b"\x01\x06\x01w"),
        (Err(Refusal::Unknown("w".into())), b"\x01\x07\x01w"),
    ] {
        assert_postcard(&Answer { token: 5, clock: 6, outcome }, &[b"\x05\x06", bytes].concat());
    }
}

#[test]
fn extensions_keep_their_bytes() {
    let mend = |remedy, operator| Extension::Mend(Mend { key: "k".into(), due: 7, id: "i".into(), remedy, operator });
    for (extension, bytes) in [
        (Extension::Watch { key: "k".into(), unless: 7 }, &b"\x81\xa5Watch\x82\xa3key\xa1k\xa6unless\x07"[..]),
        (
            Extension::Hints(vec![Hint { shard: 1, earliest: 2, latest: 3 }]),
            b"\x81\xa5Hints\x91\x83\xa5shard\x01\xa8earliest\x02\xa6latest\x03",
        ),
        (
            Extension::Keys(KeyRange { prefix: "p".into(), after: None, limit: 9 }),
            b"\x81\xa4Keys\x83\xa6prefix\xa1p\xa5after\xc0\xa5limit\x09",
        ),
        (Extension::Errors(vec![("k".into(), "i".into())]), b"\x81\xa6Errors\x91\x92\xa1k\xc4\x01i"),
        (mend(Remedy::Retry, None), b"\x81\xa4Mend\x84\xa3key\xa1k\xa3due\x07\xa2id\xc4\x01i\xa6remedy\xa5Retry"),
        (mend(Remedy::Drop, None), b"\x81\xa4Mend\x84\xa3key\xa1k\xa3due\x07\xa2id\xc4\x01i\xa6remedy\xa4Drop"),
        (
            mend(Remedy::RetryIgnoringUnknownFields, Some("o".into())),
            b"\x81\xa4Mend\x85\xa3key\xa1k\xa3due\x07\xa2id\xc4\x01i\xa6remedy\xbaRetryIgnoringUnknownFields\
              \xa8operator\xa1o",
        ),
        (
            Extension::Ask {
                key: "k".into(),
                id: "i".into(),
                attempt: ATTEMPT,
                version: 2,
                request: "r".into(),
                unread: [3].into(),
            },
            b"\x81\xa3Ask\x86\xa3key\xa1k\xa2id\xc4\x01i\xa7attempt\x83\xa5token\x05\xa7expires\x06\xa9is_repeat\xc3\
              \xa7version\x02\xa7request\xc4\x01r\xa6unread\x91\x03",
        ),
    ] {
        let call = [&[0, 5, 0, 0, 0, 0, bytes.len().try_into().unwrap()], bytes].concat();
        assert_eq!(Extension::of(&postcard::from_bytes::<Call>(&call).unwrap()).as_ref(), Some(&extension));
        assert_eq!(postcard::to_vec(&extension.into_call(5)).unwrap(), call);
    }
}

#[test]
fn the_outcomes_of_a_mend_keep_their_bytes() {
    assert_message_pack(&Mended::Done, b"\xa4Done");
    assert_message_pack(&Mended::NotThere, b"\xa8NotThere");
    assert_message_pack(&Mended::Failed("w".into()), b"\x81\xa6Failed\xa1w");
}

#[test]
fn announcements_of_a_store_keep_their_bytes() {
    let full =
        Appendix { answers: Answers::Poor, vouched: [5, 300].into(), survived: [(3, 7)].into(), strangers: [9].into() };
    for (has_served, appendix, bytes) in [
        (false, Appendix::default(), &b"\x00\0\0\0\0\0\0\x01\x02"[..]),
        (true, Appendix { answers: Answers::Prompt, ..Appendix::default() }, b"\x01\0\0\0\0\0\0\x01\x02\x02\0\0\0"),
        (true, Appendix { vouched: [5].into(), ..Appendix::default() }, b"\x01\0\0\0\0\0\0\x01\x02\0\x01\x05\0\0"),
        (true, full, b"\x01\0\0\0\0\0\0\x01\x02\x01\x02\x05\xac\x02\x01\x03\x07\x01\x09"),
    ] {
        assert_eq!(announcement(has_served, 0x0102, &appendix), bytes, "{appendix:?}");
        assert_eq!((header_of(bytes), Appendix::of(bytes)), (Some((has_served, 0x0102)), appendix));
    }
}
