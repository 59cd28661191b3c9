//! The messages that set up a lifeline. Nothing is sent after them.
//!
//! Both ends use keys from their authenticated link to prove that they are the intended peers. The keys are sent
//! unencrypted: an attacker who can read them there can also end the connection in the name of either side, so
//! encryption would not help.
#![deny(clippy::cast_possible_truncation)]

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const MAGIC: [u8; 8] = *b"lifeline";

const KEY_LEN: usize = 32;

/// An IP address and a port. IPv4 addresses are mapped to IPv6.
const END_LEN: usize = 18;

pub(crate) const QUESTION_LEN: usize = MAGIC.len() + KEY_LEN;
pub(crate) const ANSWER_LEN: usize = KEY_LEN + 2 * END_LEN;

/// Secrets that only the two processes at the ends of an authenticated link know, such as keying material exported from
/// TLS (RFC 5705).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys {
    /// Sent by the process that holds the lifeline.
    pub question: [u8; KEY_LEN],
    /// Sent by the process that keeps the other end.
    pub answer: [u8; KEY_LEN],
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

/// The addresses of both ends of a connection, as one side sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) observer: SocketAddr,
    pub(crate) kept: SocketAddr,
}

fn write_end(addr: SocketAddr) -> [u8; END_LEN] {
    let ip = match addr.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let mut bytes = [0; END_LEN];
    bytes[..16].copy_from_slice(&ip.octets());
    bytes[16..].copy_from_slice(&addr.port().to_be_bytes());
    bytes
}

fn read_end(bytes: &[u8; END_LEN]) -> SocketAddr {
    let (ip, port) = bytes.split_at(16);
    let ip = Ipv6Addr::from(<[u8; 16]>::try_from(ip).unwrap_or_default());
    SocketAddr::new(IpAddr::V6(ip).to_canonical(), u16::from_be_bytes([port[0], port[1]]))
}

impl Keys {
    pub(crate) fn question(&self) -> [u8; QUESTION_LEN] {
        let mut bytes = [0; QUESTION_LEN];
        bytes[..MAGIC.len()].copy_from_slice(&MAGIC);
        bytes[MAGIC.len()..].copy_from_slice(&self.question);
        bytes
    }

    /// Extracts the question from the first bytes of a connection. `None` if they are something else.
    pub(crate) fn read_question(bytes: &[u8; QUESTION_LEN]) -> Option<[u8; KEY_LEN]> {
        let (magic, question) = bytes.split_first_chunk::<{ MAGIC.len() }>()?;
        if *magic == MAGIC { question.try_into().ok() } else { None }
    }

    /// The answer, followed by the two addresses as this side sees them.
    pub(crate) fn write_answer(answer: &[u8; KEY_LEN], ends: Ends) -> [u8; ANSWER_LEN] {
        let mut bytes = [0; ANSWER_LEN];
        bytes[..KEY_LEN].copy_from_slice(answer);
        bytes[KEY_LEN..KEY_LEN + END_LEN].copy_from_slice(&write_end(ends.observer));
        bytes[KEY_LEN + END_LEN..].copy_from_slice(&write_end(ends.kept));
        bytes
    }

    /// The two addresses as the other side sees them; `None` if it is not the intended process.
    pub(crate) fn read_answer(&self, bytes: &[u8; ANSWER_LEN]) -> Option<Ends> {
        let (answer, ends) = bytes.split_first_chunk::<KEY_LEN>()?;
        let (observer, kept) = ends.split_first_chunk::<END_LEN>()?;
        let ends = Ends { observer: read_end(observer), kept: read_end(kept.try_into().ok()?) };
        (*answer == self.answer).then_some(ends)
    }
}

/// The check of the fuzzer and of its test. Returns whether the bytes begin with a question, or with the answer
/// whose key is all 2.
#[must_use]
pub fn check_set_up(bytes: &[u8]) -> bool {
    let answer = [2; KEY_LEN];
    if let Some((sent, question)) = bytes.first_chunk().and_then(|sent| Some((sent, Keys::read_question(sent)?))) {
        assert_eq!(Keys { question, answer }.question(), *sent);
        return true;
    }
    let ends = bytes.first_chunk().and_then(|sent| Keys { question: answer, answer }.read_answer(sent));
    ends.inspect(|ends| assert_eq!(Keys::write_answer(&answer, *ends), bytes[..ANSWER_LEN])).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> Keys {
        Keys { question: [1; KEY_LEN], answer: [2; KEY_LEN] }
    }

    #[test]
    fn a_question_is_read_as_it_was_put_and_nothing_else_is_one() {
        let mut question = keys().question();
        assert_eq!(Keys::read_question(&question), Some([1; KEY_LEN]));
        question[0] ^= 1;
        assert_eq!(Keys::read_question(&question), None);
    }

    #[test]
    fn an_answer_says_who_it_is_and_what_it_sees() {
        let ends = Ends { observer: "10.0.0.1:4000".parse().unwrap(), kept: "[fd00::2]:27000".parse().unwrap() };
        let mut answer = Keys::write_answer(&[2; KEY_LEN], ends);
        assert_eq!(keys().read_answer(&answer), Some(ends));
        answer[3] ^= 1;
        assert_eq!(keys().read_answer(&answer), None);
    }

    #[test]
    fn a_set_up_has_the_bytes_of_0_9_0() {
        let question = [&b"lifeline"[..], &[1; 32]].concat();
        let observer = b"\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x01\x0f\xa0";
        let kept = b"\xfd\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02\x69\x78";
        let answer = [&[2; 32][..], observer, kept].concat();
        let ends = Ends { observer: "10.0.0.1:4000".parse().unwrap(), kept: "[fd00::2]:27000".parse().unwrap() };
        assert_eq!(keys().question()[..], question);
        assert_eq!(Keys::write_answer(&[2; KEY_LEN], ends)[..], answer);
        assert_eq!(Keys::read_question(&question.try_into().unwrap()), Some([1; KEY_LEN]));
        assert_eq!(keys().read_answer(&answer.try_into().unwrap()), Some(ends));
    }

    /// A dual-stack socket reports IPv4 addresses as mapped ones.
    #[test]
    fn an_address_is_the_same_however_it_is_written() {
        let mapped =
            Ends { observer: "[::ffff:10.0.0.1]:1".parse().unwrap(), kept: "[::ffff:10.0.0.2]:2".parse().unwrap() };
        let plain = Ends { observer: "10.0.0.1:1".parse().unwrap(), kept: "10.0.0.2:2".parse().unwrap() };
        assert_ne!(mapped, plain);
        assert_eq!(keys().read_answer(&Keys::write_answer(&[2; KEY_LEN], mapped)), Some(plain));
    }

    #[test]
    fn damaged_set_ups_are_read_or_refused() {
        outside_tools::check_parser("lifelines", check_set_up);
    }
}
