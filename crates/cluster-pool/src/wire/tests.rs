//! Tests that the encoding matches its documentation, and that frames can be read whatever a later version adds.
//!
//! A failure against the bytes of 0.9.0 is mended in the code, and not in `0.9.0.txt`. A new frame's reader gets a line
//! in each of the two property tests.
//!
//! The encoders return whole frames, and the readers take what follows the envelope. So the tests cut off `HEADER_LEN`
//! bytes, which are 7.

use super::recorded::of_0_9_0;
use super::*;
use crate::message::OrderKey;
use proptest::prelude::*;

fn none() -> Headers {
    Headers::new()
}

/// Two headers.
fn some() -> Headers {
    let mut headers = Headers::new();
    headers.insert("a", "1").unwrap();
    headers.insert("bc", "").unwrap();
    headers
}

fn message_in_pieces(channel: Channel, headers: &Headers, body: &Bytes) -> Pieces {
    let mut out = BytesMut::new();
    let long = add_message(&mut out, KIND_MESSAGE, channel, headers, None, body);
    [out.freeze(), long.unwrap_or_default()]
}

fn message(channel: Channel, body: &[u8]) -> Bytes {
    message_in_pieces(channel, &none(), &Bytes::copy_from_slice(body)).concat().into()
}

fn request(channel: Channel, deadline_ms: u32, headers: &Headers, body: &[u8]) -> Bytes {
    request_in_pieces(KIND_REQUEST, channel, deadline_ms, headers, None, &Bytes::copy_from_slice(body)).concat().into()
}

fn opened(channel: Channel, headers: Headers, deadline_ms: u32, open: u32) -> StreamHeader {
    StreamHeader { channel, headers, deadline_ms, open }
}

fn on_lane(write: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    write(&mut out);
    out.freeze()
}

fn keyed_item(is_packed: bool, is_withdrawable: bool) -> keyed::Item {
    keyed::Item {
        channel: Channel(5),
        priority: Priority::Normal,
        is_packed,
        is_withdrawable,
        key: OrderKey::from_raw(7),
        stamp: 8,
        deadline_ms: 9,
        reply_len_max: 10,
        headers: none(),
        checksum: None,
        body: "hi".into(),
    }
}

/// What follows the envelope of a recorded frame.
fn body_of(name: &str) -> Bytes {
    Bytes::from(of_0_9_0(name)).slice(HEADER_LEN..)
}

#[test]
fn frames_are_written_as_0_9_0_writes_them() {
    let joined = |pieces: Pieces| Bytes::from(pieces.concat());
    let packed_message =
        on_lane(|out| drop(add_message(out, KIND_PACKED_MESSAGE, Channel(0x0203), &none(), None, &"\0hi".into())));
    let packed_request = request_in_pieces(KIND_PACKED_REQUEST, Channel(5), 3_000, &none(), None, &"\x01\0hi".into());
    for (name, written) in [
        ("lane", lane(Priority::Normal, 3)),
        ("number", number(9)),
        ("message", message(Channel(0x0203), b"hi")),
        ("packed message", packed_message),
        ("settled", settled(&[(1, CloseCode::DONE), (2, CloseCode::UNSUPPORTED)])),
        ("go away", go_away()),
        ("requests", requests()),
        ("wide requests", wide_requests()),
        ("stamp", on_lane(|out| stamp(out, 8))),
        (
            "request on a lane",
            on_lane(|out| lane_request(out, (KIND_REQUEST, 7), Channel(5), 3_000, &none(), None, b"hi")),
        ),
        ("given up", on_lane(|out| cancel_request(out, 7))),
        ("reply on a lane", on_lane(|out| lane_reply(out, 7, None, b"ok"))),
        ("refusal on a lane", on_lane(|out| lane_refusal(out, 7, CloseCode::OVERLOADED, "later"))),
        ("admission", admission()),
        ("request", request(Channel(5), 3_000, &none(), b"hi")),
        ("request with headers", request(Channel(5), 3_000, &some(), b"hi")),
        ("packed request", joined(packed_request)),
        ("reply", joined(reply_in_pieces(KIND_REPLY, None, &"ok".into()))),
        ("packed reply", joined(reply_in_pieces(KIND_PACKED_REPLY, None, &"\0ok".into()))),
        ("refusal", refusal(CloseCode::OVERLOADED, "later")),
        ("stream", stream(&opened(Channel(9), none(), 0, 0))),
        ("stream with headers and a deadline", stream(&opened(Channel(9), some(), 3_000, 0))),
        ("stream with a count", stream(&opened(Channel(9), none(), 1, 300))),
        ("stripe", stripe(7)),
        ("keyed lane", keyed::lane(3)),
        ("keyed item", joined(keyed::item(&keyed_item(false, false)))),
        ("keyed item, packed", joined(keyed::item(&keyed_item(true, false)))),
        ("keyed item, withdrawable", joined(keyed::item(&keyed_item(false, true)))),
        ("withdrawal", keyed::withdrawal(6)),
        ("detail", on_lane(|out| keyed::detail(out, 6, CloseCode::REFUSED, b"no", None))),
    ] {
        assert_eq!(written, of_0_9_0(name), "{name}");
    }
    assert_eq!(KIND_ITEM, 77, "an item has no head, only a typed body");
}

#[test]
fn frames_of_0_9_0_are_read() {
    assert_eq!(read_lane(body_of("lane")).unwrap(), Some((Priority::Normal, 3)));
    for (name, number) in [("number", 9), ("stamp", 8), ("keyed lane", 3), ("withdrawal", 6)] {
        assert_eq!(read_number(body_of(name)).unwrap(), number, "{name}");
    }
    assert_eq!(read_message(body_of("message")).unwrap(), (Channel(0x0203), none(), None, "hi".into()));
    assert_eq!(read_settled(body_of("settled")).unwrap(), [(1, CloseCode::DONE), (2, CloseCode::UNSUPPORTED)]);

    assert!(!is_wide(&body_of("requests")) && is_wide(&body_of("wide requests")));
    let asked =
        |headers| RequestFrame { channel: Channel(5), deadline_ms: 3_000, headers, checksum: None, body: "hi".into() };
    assert_eq!(read_lane_request(body_of("request on a lane")).unwrap(), (7, asked(none())));
    assert_eq!(read_request(body_of("request")).unwrap(), asked(none()));
    assert_eq!(read_request(body_of("request with headers")).unwrap(), asked(some()));
    assert_eq!(read_cancellation(body_of("given up")).unwrap(), 7);
    assert_eq!(number_of_answer(KIND_REPLY, &body_of("reply on a lane")).unwrap(), 7);
    assert_eq!(number_of_answer(KIND_REFUSAL, &body_of("refusal on a lane")).unwrap(), 7);
    for name in ["reply", "reply on a lane"] {
        assert_eq!(read_reply(body_of(name)).unwrap(), (None, "ok".into()), "{name}");
    }
    for name in ["refusal", "refusal on a lane"] {
        assert_eq!(read_refusal(body_of(name)).unwrap(), (CloseCode::OVERLOADED, "later".to_owned()), "{name}");
    }

    for (name, header) in [
        ("stream", opened(Channel(9), none(), 0, 0)),
        ("stream with headers and a deadline", opened(Channel(9), some(), 3_000, 0)),
        ("stream with a count", opened(Channel(9), none(), 1, 300)),
    ] {
        assert_eq!(read_stream(body_of(name)).unwrap(), header, "{name}");
    }
    assert_eq!(read_stripe(body_of("stripe")).unwrap(), 7);

    assert_eq!(keyed::read_item(body_of("keyed item")).unwrap(), keyed_item(false, false));
    assert_eq!(keyed::read_item(body_of("keyed item, packed")).unwrap(), keyed_item(true, false));
    assert_eq!(keyed::read_item(body_of("keyed item, withdrawable")).unwrap(), keyed_item(false, true));
    assert!((0..31).all(|len| keyed::read_item(body_of("keyed item").slice(..len)).is_err()));
    assert_eq!(keyed::read_detail(body_of("detail")).unwrap(), (6, CloseCode::REFUSED, "no".into(), None));
}

/// The expected frames are those of 0.9.0 with a longer head, which that release skips.
#[test]
fn a_checksum_ends_the_head_of_each_frame_with_a_value() {
    const FIELD: [u8; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
    let checksum = Checksum::from_raw(0x0807_0605_0403_0201);
    let extended = |name, added: &[u8]| {
        let (recorded, body) = (of_0_9_0(name), body_of(name));
        let (head, payload) = body[1..].split_at(usize::from(body[0]));
        framed(u16::from_le_bytes([recorded[1], recorded[2]]), &[head, added], payload)
    };
    let (hi, joined) = (Bytes::from("hi"), |pieces: Pieces| Bytes::from(pieces.concat()));
    let item = keyed::Item { checksum, ..keyed_item(false, false) };
    for (name, written) in [
        ("message", on_lane(|out| drop(add_message(out, KIND_MESSAGE, Channel(0x0203), &none(), checksum, &hi)))),
        (
            "request on a lane",
            on_lane(|out| lane_request(out, (KIND_REQUEST, 7), Channel(5), 3_000, &none(), checksum, &hi)),
        ),
        ("request with headers", joined(request_in_pieces(KIND_REQUEST, Channel(5), 3_000, &some(), checksum, &hi))),
        ("reply on a lane", on_lane(|out| lane_reply(out, 7, checksum, b"ok"))),
        ("keyed item", joined(keyed::item(&item))),
        ("detail", on_lane(|out| keyed::detail(out, 6, CloseCode::REFUSED, b"no", checksum))),
    ] {
        assert_eq!(written, extended(name, &FIELD), "{name}");
    }
    let alone = joined(reply_in_pieces(KIND_REPLY, checksum, &"ok".into()));
    assert_eq!(alone, extended("reply", &[[0; 8], FIELD].concat()));
    let frame = on_lane(|out| item_checksum(out, checksum));
    assert_eq!(frame, [&[1, 87, 0, 9, 0, 0, 0, 8][..], &FIELD].concat());

    let body = |name| extended(name, &FIELD).slice(HEADER_LEN..);
    assert_eq!(read_reply(body("reply on a lane")).unwrap(), (checksum, "ok".into()));
    assert_eq!(number_of_answer(KIND_REPLY, &body("reply on a lane")).unwrap(), 7);
    assert_eq!(keyed::read_item(body("keyed item")).unwrap(), item);
    assert_eq!(keyed::read_detail(body("detail")).unwrap(), (6, CloseCode::REFUSED, "no".into(), checksum));
    assert_eq!(read_message(extended("message", &[0; 8]).slice(HEADER_LEN..)).unwrap().2, None);
}

/// 0.9.0 sends a mismatch as `REFUSED` with a bit in the head. It reads every other code as it is, so it needs no bit.
#[test]
fn a_mismatch_is_read_in_both_forms_and_written_as_its_code() {
    let outcomes = [(1, CloseCode::REFUSED), (2, CloseCode::MISMATCH)];
    assert_eq!(read_settled(body_of("settled with a mismatch")).unwrap(), outcomes);
    let written = settled(&outcomes).slice(HEADER_LEN..);
    let pair = |number, code| [number, 0, 0, 0, 0, 0, 0, 0, code, 0, 0, 0];
    assert_eq!(written, [&[0][..], &pair(1, 3), &pair(2, 18)].concat());
    assert_eq!(read_settled(written).unwrap(), outcomes);
}

#[test]
fn a_head_may_end_before_the_length_of_its_headers() {
    let channel = Channel(0x0203);
    assert_eq!(read_message(Bytes::from_static(&[2, 3, 2, b'h', b'i'])).unwrap(), (channel, none(), None, "hi".into()));
    assert_eq!(read_stream(Bytes::from_static(&[2, 3, 2])).unwrap(), opened(channel, none(), 0, 0));
}

/// A frame is read alike, however it was written.
#[test]
fn long_bodies_are_not_copied_and_are_read_as_short_ones() {
    for len in [0, 1, COPIED_MAX, COPIED_MAX + 1] {
        let body = Bytes::from(vec![7; len]);
        let written = [
            message_in_pieces(Channel(3), &some(), &body),
            request_in_pieces(KIND_REQUEST, Channel(3), 9, &some(), None, &body),
            reply_in_pieces(KIND_REPLY, None, &body),
        ];
        for pieces in &written {
            assert!(if len > COPIED_MAX { pieces[1].as_ptr() == body.as_ptr() } else { pieces[1].is_empty() });
        }
        let [message, request, answer] = written.map(|pieces| Bytes::from(pieces.concat()).slice(HEADER_LEN..));
        assert_eq!(read_message(message).unwrap(), (Channel(3), some(), None, body.clone()));
        let asked =
            RequestFrame { channel: Channel(3), deadline_ms: 9, headers: some(), checksum: None, body: body.clone() };
        assert_eq!(read_request(request).unwrap(), asked);
        assert_eq!(read_reply(answer).unwrap(), (None, body));
    }
}

#[test]
fn words_are_cut_between_characters() {
    let body = |words: &str| refusal(CloseCode::FAILED, words).slice(7..);
    assert_eq!(read_refusal(body("no")).unwrap(), (CloseCode::FAILED, "no".into()));
    let (_, words) = read_refusal(body(&"ü".repeat(2_000))).unwrap();
    assert_eq!(words, "ü".repeat(REASON_MAX / 2));
    assert_eq!(read_refusal(body("")).unwrap().1, "");
}

#[test]
fn a_head_that_is_too_short_is_named_and_a_priority_of_a_later_version_is_none() {
    let read = |bytes: &'static [u8]| read_request(Bytes::from_static(bytes)).unwrap_err().to_string();
    assert!(read(&[]).contains("0 bytes are too few"), "{}", read(&[]));
    assert!(read(&[6, 1, 0, 0]).contains("4 bytes are too few"));
    assert!(read(&[2, 1, 0, 7, 7, 7, 7]).contains("7 bytes are too few"), "what it carries is no head");
    let read = |bytes: &'static [u8]| read_message(Bytes::from_static(bytes)).unwrap_err().to_string();
    assert!(read(&[4, 1, 0, 3, 0, 7, 7]).contains("3 bytes of headers were announced, but 2 arrived"));
    assert!(read(&[4, 1, 0, 2, 0, 7, 7]).contains("its headers are malformed"), "a name of seven bytes");
    assert_eq!(read_lane(Bytes::from_static(&[9, 3, 0, 0, 0, 0, 0, 0, 0, 0])).unwrap(), None);
    assert!(read_lane(Bytes::from_static(&[0])).is_err());
}

proptest! {
    #[test]
    fn no_bytes_panic(bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let _ = (read_lane(bytes.clone()), read_message(bytes.clone()), read_request(bytes.clone()));
        let _ = (read_stream(bytes.clone()), read_item_checksum(bytes.clone()), keyed::read_detail(bytes.clone()));
        let _ = (read_lane_request(bytes.clone()), read_cancellation(bytes.clone()), read_number(bytes.clone()));
        let _ = (number_of_answer(KIND_REPLY, &bytes), number_of_answer(KIND_REFUSAL, &bytes));
        let _ = (read_settled(bytes.clone()), read_refusal(bytes.clone()), read_stripe(bytes.clone()), read_reply(bytes));
    }

    /// Whatever a later version adds to a head, the known fields and the frame's contents stay the same.
    #[test]
    fn later_fields_of_a_head_are_skipped(added in prop::collection::vec(any::<u8>(), 0..200), carried: Vec<u8>) {
        // Appends `added` to the frame's head. It has fewer than 200 bytes, so that the head's length still fits a
        // byte.
        let later = |frame: Bytes| {
            let (head_len, rest) = frame[7..].split_first().unwrap();
            let (head, carried) = rest.split_at(usize::from(*head_len));
            Bytes::from([&[head_len + u8::try_from(added.len()).unwrap()][..], head, &added, carried].concat())
        };
        let (channel, code) = (Channel(0x0203), CloseCode::OVERLOADED);
        let carried = Bytes::from(carried);
        prop_assert_eq!(read_lane(later(lane(Priority::Low, 5))).unwrap(), Some((Priority::Low, 5)));
        // Later fields follow the checksum.
        let checksum = Checksum::from_raw(0x0b0a);
        let whole = |pieces: Pieces| later(pieces.concat().into());
        let asked = || RequestFrame { channel, deadline_ms: 77, headers: some(), checksum, body: carried.clone() };
        let ask = later(on_lane(|out| lane_request(out, (KIND_REQUEST, 3), channel, 77, &some(), checksum, &carried)));
        prop_assert_eq!(read_lane_request(ask).unwrap(), (3, asked()));
        let answered = later(on_lane(|out| lane_refusal(out, 3, code, "no")));
        prop_assert_eq!(number_of_answer(KIND_REFUSAL, &answered).unwrap(), 3);
        let sent = later(on_lane(|out| drop(add_message(out, KIND_MESSAGE, channel, &none(), checksum, &carried))));
        prop_assert_eq!(read_message(sent).unwrap(), (channel, none(), checksum, carried.clone()));
        let opened = opened(channel, some(), 9, 4);
        prop_assert_eq!(read_stream(later(stream(&opened))).unwrap(), opened);
        let ask = whole(request_in_pieces(KIND_REQUEST, channel, 77, &some(), checksum, &carried));
        prop_assert_eq!(read_request(ask).unwrap(), asked());
        let reply = whole(reply_in_pieces(KIND_REPLY, checksum, &carried));
        prop_assert_eq!(read_reply(reply).unwrap(), (checksum, carried));
        prop_assert_eq!(read_item_checksum(later(on_lane(|out| item_checksum(out, checksum)))).unwrap(), checksum);
        prop_assert_eq!(read_settled(later(settled(&[(9, code)]))).unwrap(), [(9, code)]);
        prop_assert_eq!(read_refusal(later(refusal(code, "no"))).unwrap(), (code, "no".to_owned()));
    }
}
