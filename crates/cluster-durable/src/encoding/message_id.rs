//! The layout of a message's id, which also carries what has no place in its body: a timer's name, and the trace.
//!
//! The *token* is the sender's fencing token, and the *turn* numbers the handler's run within its shard.
//!
//! A *numbered* id has a kind (1 byte), and the sender's shard (4), token (8), turn (8) and index in that turn (2). A
//! *named* id has a kind (1), a hash of the key and the timer's name (16), a token (8) and a turn (8). The sending
//! group (4) follows if the message is for another group, and a trace (25) may come last.
//!
//! A plain message names its [`Sender`] in a numbered id: 4 bytes take the place of the shard, and 6 follow the index.
//! Only the id's length tells that, so a release that knows no senders takes it for an ordinary one.
//!
//! Numbers are big-endian, so a sender's ids sort in the order of sending. Ids are stored, so the layout cannot change.

use bytes::Bytes;

use super::hash_within;

use super::trace::Trace;

/// The kind of every message that 0.5.0 has stored. The kinds 0 and 1 are taken by the ids of requests.
pub(crate) const OF_0_5_0: u8 = 2;
/// A message that is to run at once.
pub(crate) const PLAIN_MESSAGE: u8 = 3;
/// A message that is to run at a given time, and has no name by which it could be cancelled.
pub(crate) const TIMER: u8 = 4;
const NAMED_TIMER: u8 = 5;

/// Releases after 0.6.0 set this bit of an id's turn. All ids of one token come from one process, so they keep their order.
const AFTER_0_6_0: u64 = 1 << 63;

/// The length of the kind, the shard and the token in a numbered id.
const SHARD_AND_TOKEN_LEN: usize = 13;

/// The length of the kind and the hash in a named id.
pub(crate) const NAME_LEN: usize = 17;

/// An id has 23 to 33 bytes before its trace, so its length tells whether it has one.
const UNTRACED_LEN_MAX: usize = NAME_LEN + 16;

/// The length of a numbered id, up to its index.
const NUMBERED_LEN: usize = SHARD_AND_TOKEN_LEN + 10;

/// A hash of the group and the key that have sent a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sender(pub(crate) [u8; 10]);

impl Sender {
    pub(crate) fn new(group: &str, key: &str) -> Self {
        Self(*hash_within(key, group).as_bytes().first_chunk().expect("it has 32 bytes"))
    }
}

/// The id of a plain message. Those of one sender sort in the order of sending, even if its shard gets another number.
pub(crate) fn sent_by(sender: Sender, token: u64, turn: u64, index: u16) -> Vec<u8> {
    let [a, b, c, d, rest @ ..] = sender.0;
    let mut id = numbered(PLAIN_MESSAGE, u32::from_be_bytes([a, b, c, d]), token, turn, index);
    id.extend(rest);
    id
}

pub(crate) fn sender_in(id: &[u8]) -> Option<Sender> {
    let untraced = &id[..id.len() - trace_in(id).map_or(0, |trace| trace.0.len())];
    // Without a sender, at most the 4 bytes of a group follow the index.
    let [e, f, g, h, i, j] = *untraced.get(NUMBERED_LEN..)?.first_chunk()?;
    let [kind, a, b, c, d] = *id.first_chunk()?;
    (kind == PLAIN_MESSAGE).then_some(Sender([a, b, c, d, e, f, g, h, i, j]))
}

/// The token keeps ids apart even after a store has lost commits, so that the numbers of turns recur.
pub(crate) fn numbered(kind: u8, shard: u32, token: u64, turn: u64, index: u16) -> Vec<u8> {
    let turn = turn | AFTER_0_6_0;
    [&[kind][..], &shard.to_be_bytes(), &token.to_be_bytes(), &turn.to_be_bytes(), &index.to_be_bytes()].concat()
}

/// The prefix that a timer's id has each time that the timer is set.
pub(crate) fn timer_name(key: &str, name: &str) -> Bytes {
    let hash = hash_within(key, name);
    [&[NAMED_TIMER], &hash.as_bytes()[..NAME_LEN - 1]].concat().into()
}

/// `name` is the result of [`timer_name`].
pub(crate) fn named(name: &[u8], token: u64, turn: u64) -> Vec<u8> {
    [name, &token.to_be_bytes(), &(turn | AFTER_0_6_0).to_be_bytes()].concat()
}

/// Whether the sender has a later release of this crate than 0.6.0. Only such a sender leaves the fields that it never
/// reads out of every part of a message.
pub(crate) fn is_after_0_6_0(id: &[u8]) -> bool {
    let turn_at = if id.first() == Some(&NAMED_TIMER) { NAME_LEN + 8 } else { SHARD_AND_TOKEN_LEN };
    id.get(turn_at..).and_then(<[u8]>::first_chunk).is_some_and(|turn| u64::from_be_bytes(*turn) & AFTER_0_6_0 != 0)
}

/// The [`timer_name`] with which an id begins, if it is that of a named timer.
pub(crate) fn name_in(id: &[u8]) -> Option<&[u8]> {
    id.get(..NAME_LEN).filter(|name| name[0] == NAMED_TIMER)
}

/// If `name` is a [`timer_name`], the least id behind all that begin with it.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) fn after_settings(name: &[u8]) -> Option<Vec<u8>> {
    let last = name_in(name).filter(|whole| *whole == name)?.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&name[..last], &[name[last] + 1]].concat())
}

/// Whether an id is that of the same timer as a [`named`] one, and of an earlier turn.
pub(crate) fn is_earlier_setting(id: &[u8], named: &[u8]) -> bool {
    id.starts_with(&named[..NAME_LEN]) && id < named
}

pub(crate) fn with_trace(mut id: Vec<u8>, trace: Option<Trace>) -> Bytes {
    id.extend(trace.iter().flat_map(|trace| trace.0));
    id.into()
}

pub(crate) fn trace_in(id: &[u8]) -> Option<Trace> {
    id.last_chunk().filter(|_| id.len() > UNTRACED_LEN_MAX).copied().map(Trace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_form_and_each_kind_gives_its_trace_back() {
        let own = numbered(TIMER, 3, 4, 5, 6);
        assert_eq!(hex::encode(&own), ["04", "00000003", "0000000000000004", "8000000000000005", "0006"].concat());
        let name = timer_name("ab", "c");
        assert_eq!(name, [&[5], &blake3::hash(b"\0\0\0\x02abc").as_bytes()[..16]].concat());
        for id in [[&own[..], &[0; 4]].concat(), own, named(&name, 4, 5)] {
            assert!(is_after_0_6_0(&id));
            for trace in [None, Some(Trace([7; 25]))] {
                assert_eq!(trace_in(&with_trace(id.clone(), trace)), trace);
            }
        }
    }

    #[test]
    fn only_a_plain_message_that_names_its_sender_has_one() {
        let sender = Sender::new("c", "ab");
        assert_eq!(sender.0, blake3::hash(b"\0\0\0\x02abc").as_bytes()[..10]);
        let bytes = ["03", "30313233", "0000000000000004", "8000000000000005", "0006", "343536373839"];
        assert_eq!(hex::encode(sent_by(Sender(*b"0123456789"), 4, 5, 6)), bytes.concat());
        for trace in [None, Some(Trace([7; 25]))] {
            for group in [&[][..], &[0; 4]] {
                let id = |start: Vec<u8>| with_trace([&start[..], group].concat(), trace);
                let own = id(sent_by(sender, 4, 5, 6));
                assert_eq!((sender_in(&own), trace_in(&own), is_after_0_6_0(&own)), (Some(sender), trace, true));
                assert_eq!(sender_in(&id(numbered(PLAIN_MESSAGE, 3, 4, 5, 6))), None);
            }
            assert_eq!(sender_in(&with_trace(named(&timer_name("k", "a"), 4, 5), trace)), None);
        }
    }

    #[test]
    fn a_setting_replaces_only_the_earlier_ones_of_its_name() {
        let setting = |name, token, turn| with_trace(named(&timer_name("k", name), token, turn), Some(Trace([0; 25])));
        let now = named(&timer_name("k", "a"), 4, 5);
        let ids = [setting("a", 4, 4), setting("a", 3, 9), setting("a", 4, 5), setting("a", 4, 6), setting("b", 1, 1)];
        assert_eq!(ids.map(|id| is_earlier_setting(&id, &now)), [true, true, false, false, false]);
    }
}
