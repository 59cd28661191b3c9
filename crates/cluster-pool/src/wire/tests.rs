//! Tests that the encoding matches its documentation, and that frames can be read whatever a later version adds.
//!
//! `golden_bytes` compares what this version writes with the snapshot in `snapshots/`. Those bytes and the literal ones
//! here are released, so a failure is mended in the code, and not by changing them. A new frame gets a line in
//! `golden_bytes`, and its reader one in each of the two property tests. Only then does the snapshot change, by that
//! line. The frames of the keyed lane are tested in `keyed.rs`.
//!
//! The encoders return whole frames, and the readers take what follows the envelope. So the tests cut off `HEADER_LEN`
//! bytes, which are 7. The literal frames have no envelope, and begin with the length of their head.

use super::*;
use proptest::prelude::*;

fn reply(body: &[u8]) -> Bytes {
    framed(KIND_REPLY, &[], body)
}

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
    let long = add_message(&mut out, KIND_MESSAGE, channel, headers, body);
    [out.freeze(), long.unwrap_or_default()]
}

fn message(channel: Channel, body: &[u8]) -> Bytes {
    message_in_pieces(channel, &none(), &Bytes::copy_from_slice(body)).concat().into()
}

fn request(channel: Channel, deadline_ms: u32, headers: &Headers, body: &[u8]) -> Bytes {
    request_in_pieces(KIND_REQUEST, channel, deadline_ms, headers, &Bytes::copy_from_slice(body)).concat().into()
}

fn opened(channel: Channel, headers: Headers, deadline_ms: u32, open: u32) -> StreamHeader {
    StreamHeader { channel, headers, deadline_ms, open }
}

#[test]
fn what_was_added_since_the_first_release_stands_at_the_end_of_a_head() {
    assert_eq!(stream(&opened(Channel(9), none(), 1, 300))[HEADER_LEN..], [12, 9, 0, 0, 0, 1, 0, 0, 0, 44, 1, 0, 0]);
    let outcomes = [(1, CloseCode::REFUSED), (2, CloseCode::MISMATCH)];
    let body = settled(&outcomes).slice(HEADER_LEN..);
    // Both pairs have the code 3, `REFUSED`. Bit 1 of the head marks the second as a mismatch.
    let pair = |number| [number, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0];
    assert_eq!(body, [&[8, 0b10, 0, 0, 0, 0, 0, 0, 0][..], &pair(1), &pair(2)].concat());
    assert_eq!(read_settled(body).unwrap(), outcomes);
}

fn on_lane(write: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    write(&mut out);
    out.freeze()
}

#[test]
fn golden_bytes() {
    let hex = |bytes: Bytes| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let frames = [
        ("lane, normal, series 3", lane(Priority::Normal, 3)),
        ("the next message is the ninth", number(9)),
        ("a lane of requests", requests()),
        (
            "on it: number 7 asks hi on channel 5 within 3000 ms",
            on_lane(|out| lane_request(out, 7, Channel(5), 3_000, &none(), b"hi")),
        ),
        ("nobody waits for number 7", on_lane(|out| cancel_request(out, 7))),
        ("number 7: ok", on_lane(|out| lane_reply(out, 7, b"ok"))),
        ("number 7: overloaded, later", on_lane(|out| lane_refusal(out, 7, CloseCode::OVERLOADED, "later"))),
        ("message hi on channel 0x0203", message(Channel(0x0203), b"hi")),
        ("1 taken, 2 unsupported", settled(&[(1, CloseCode::DONE), (2, CloseCode::UNSUPPORTED)])),
        ("go away", go_away()),
        ("request hi on channel 5 within 3000 ms", request(Channel(5), 3_000, &none(), b"hi")),
        ("the same with headers a: 1, bc: nothing", request(Channel(5), 3_000, &some(), b"hi")),
        ("reply ok", reply(b"ok")),
        ("refusal, overloaded: later", refusal(CloseCode::OVERLOADED, "later")),
        ("stream on channel 9", stream(&opened(Channel(9), none(), 0, 0))),
        ("the same with the headers, within 3000 ms", stream(&opened(Channel(9), some(), 3_000, 0))),
        ("the eighth stream of a large transfer", stripe(7)),
    ];
    let lines: Vec<String> = frames.into_iter().map(|(what, bytes)| format!("{what}: {}", hex(bytes))).collect();
    insta::assert_snapshot!(lines.join("\n"));
}

/// Frozen: whatever is added to a head, frames of the first release must keep their meaning.
#[test]
fn frames_of_the_first_release_are_understood() {
    let (channel, ok) = (Channel(0x0203), Bytes::from_static(b"hi"));
    let lane = Bytes::from_static(&[9, 1, 7, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(read_lane(lane).unwrap(), Some((Priority::Normal, 7)));
    assert_eq!(read_number(Bytes::from_static(&[8, 9, 0, 0, 0, 0, 0, 0, 0])).unwrap(), 9);
    let ask = Bytes::from_static(&[14, 3, 2, 0xb8, 0x0b, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, b'h', b'i']);
    let asked = || RequestFrame { channel, deadline_ms: 3_000, headers: none(), body: ok.clone() };
    assert_eq!(read_lane_request(ask).unwrap(), (7, asked()));
    assert_eq!(read_cancellation(Bytes::from_static(&[8, 7, 0, 0, 0, 0, 0, 0, 0])).unwrap(), 7);
    assert_eq!(number_of_answer(KIND_REPLY, &[8, 7, 0, 0, 0, 0, 0, 0, 0, b'h']).unwrap(), 7);
    assert_eq!(number_of_answer(KIND_REFUSAL, &[12, 6, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0]).unwrap(), 7);
    assert_eq!(read_message(Bytes::from_static(&[2, 3, 2, b'h', b'i'])).unwrap(), (channel, none(), ok.clone()));
    assert_eq!(read_stream(Bytes::from_static(&[2, 3, 2])).unwrap(), opened(channel, none(), 0, 0));
    let request = Bytes::from_static(&[6, 3, 2, 0xb8, 0x0b, 0, 0, b'h', b'i']);
    assert_eq!(read_request(request).unwrap(), asked());
    assert_eq!(read_reply(Bytes::from_static(&[0, b'h', b'i'])).unwrap(), ok);
    let settled = Bytes::from_static(&[0, 2, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0]);
    assert_eq!(read_settled(settled).unwrap(), [(2, CloseCode::UNSUPPORTED)]);
    let refusal = Bytes::from_static(&[4, 6, 0, 0, 0, b'n', b'o']);
    assert_eq!(read_refusal(refusal).unwrap(), (CloseCode::OVERLOADED, "no".to_owned()));
    let kinds =
        [KIND_LANE, KIND_MESSAGE, KIND_SETTLED, KIND_GOAWAY, KIND_REQUEST, KIND_REPLY, KIND_REFUSAL, KIND_STREAM];
    assert_eq!(kinds, [64, 65, 66, 67, 70, 71, 72, 73]);
    assert_eq!([KIND_NUMBER, KIND_REQUESTS, KIND_GIVEN_UP], [68, 75, 76]);
    assert_eq!([KIND_PACKED_MESSAGE, KIND_PACKED_REQUEST, KIND_PACKED_REPLY], [78, 79, 80]);
    assert_eq!((KIND_STRIPE, read_stripe(Bytes::from_static(&[1, 9])).unwrap()), (74, 9));
}

/// A frame is read alike, however it was written.
#[test]
fn long_bodies_are_not_copied_and_are_read_as_short_ones() {
    for len in [0, 1, COPIED_MAX, COPIED_MAX + 1] {
        let body = Bytes::from(vec![7; len]);
        let written = [
            message_in_pieces(Channel(3), &some(), &body),
            request_in_pieces(KIND_REQUEST, Channel(3), 9, &some(), &body),
            reply_in_pieces(KIND_REPLY, &body),
        ];
        for pieces in &written {
            assert!(if len > COPIED_MAX { pieces[1].as_ptr() == body.as_ptr() } else { pieces[1].is_empty() });
        }
        let [message, request, answer] = written.map(|pieces| Bytes::from(pieces.concat()).slice(HEADER_LEN..));
        assert_eq!(read_message(message).unwrap(), (Channel(3), some(), body.clone()));
        let asked = RequestFrame { channel: Channel(3), deadline_ms: 9, headers: some(), body: body.clone() };
        assert_eq!(read_request(request).unwrap(), asked);
        assert_eq!(read_reply(answer).unwrap(), body);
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
        let _ = read_stream(bytes.clone());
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
        let asked = || RequestFrame { channel, deadline_ms: 77, headers: some(), body: carried.clone() };
        let ask = later(on_lane(|out| lane_request(out, 3, channel, 77, &some(), &carried)));
        prop_assert_eq!(read_lane_request(ask).unwrap(), (3, asked()));
        let answered = later(on_lane(|out| lane_refusal(out, 3, code, "no")));
        prop_assert_eq!(number_of_answer(KIND_REFUSAL, &answered).unwrap(), 3);
        let sent = later(message(channel, &carried));
        prop_assert_eq!(read_message(sent).unwrap(), (channel, none(), carried.clone()));
        let opened = opened(channel, some(), 9, 4);
        prop_assert_eq!(read_stream(later(stream(&opened))).unwrap(), opened);
        prop_assert_eq!(read_request(later(request(channel, 77, &some(), &carried))).unwrap(), asked());
        prop_assert_eq!(read_reply(later(reply(&carried))).unwrap(), carried);
        prop_assert_eq!(read_settled(later(settled(&[(9, code)]))).unwrap(), [(9, code)]);
        prop_assert_eq!(read_refusal(later(refusal(code, "no"))).unwrap(), (code, "no".to_owned()));
    }
}
