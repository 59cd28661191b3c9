//! A question outside QUIC: does a packet of this length reach you? It shows why an address does not answer: whether
//! UDP gets through at all, and how long packets may be.
//!
//! ```text
//! asked:     "\x01pass?\0\0"  a number (8 bytes)  zeros, up to the length that is tried
//! answered:  "\x01pass!\0\0"  the same number
//! ```
//!
//! The answer is never longer than the question, so a node cannot be used to amplify traffic to others.

use std::io;
use std::net::SocketAddr;

use quinn::udp::{RecvMeta, Transmit};

const ASKED: [u8; 8] = *b"\x01pass?\0\0";
const ANSWERED: [u8; 8] = *b"\x01pass!\0\0";

/// The length of an answer and of the shortest question, in bytes.
pub(super) const LEN_MIN: usize = 16;

/// A question of `len` bytes.
pub(super) fn ask(number: u64, len: usize) -> Vec<u8> {
    let mut asked = [&ASKED[..], &number.to_le_bytes()].concat();
    asked.resize(len.max(LEN_MIN), 0);
    asked
}

/// The answer to a packet; `None` if it is not a question, as nearly always.
pub(super) fn answer(packet: &[u8]) -> Option<[u8; LEN_MIN]> {
    let number = packet.strip_prefix(&ASKED)?.first_chunk::<8>()?;
    let mut answer = [0; LEN_MIN];
    answer[..8].copy_from_slice(&ANSWERED);
    answer[8..].copy_from_slice(number);
    Some(answer)
}

/// Sends the shortest question.
pub(super) fn send(destination: SocketAddr, try_send: impl FnOnce(&Transmit<'_>) -> io::Result<()>) {
    // What cannot be sent is not answered.
    let _ = try_send(&Transmit { destination, ecn: None, contents: &ask(0, 0), segment_size: None, src_ip: None });
}

/// Answers a received packet if it is a question, and then hides it from quinn, because it is not QUIC.
pub(super) fn intercept(buf: &[u8], meta: &mut RecvMeta, try_send: impl FnOnce(&Transmit<'_>) -> io::Result<()>) {
    let Some(answer) = answer(&buf[..meta.len]) else { return };
    meta.len = 0;
    let (destination, src_ip) = (meta.addr, meta.dst_ip);
    // If the send buffer is full, the peer asks again.
    let _ = try_send(&Transmit { destination, ecn: None, contents: &answer, segment_size: None, src_ip });
}

/// Whether a packet answers the question with this number.
pub(super) fn answers(packet: &[u8], number: u64) -> bool {
    packet.strip_prefix(&ANSWERED) == Some(&number.to_le_bytes())
}

pub(super) fn is_question_or_answer(packet: &[u8]) -> bool {
    packet.starts_with(&ASKED) || packet.starts_with(&ANSWERED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_and_its_answer_have_the_bytes_of_0_9_0() {
        let asked = b"\x01pass?\0\0\x4d\0\0\0\0\0\0\0\0\0";
        let answered = b"\x01pass!\0\0\x4d\0\0\0\0\0\0\0";
        assert_eq!(ask(77, 18), asked);
        assert_eq!(answer(asked), Some(*answered));
        assert!(answers(answered, 77));
    }

    #[test]
    fn a_question_is_answered_with_its_number_and_nothing_else_is_one() {
        for len in [0, LEN_MIN, 1_200] {
            let asked = ask(77, len);
            assert_eq!(asked.len(), len.max(LEN_MIN));
            let answer = answer(&asked).unwrap();
            assert!(answer.len() <= asked.len() && answers(&answer, 77) && !answers(&answer, 78));
            assert_eq!(super::answer(&answer), None, "two nodes do not answer each other for ever");
        }
        let short = &ask(77, 0)[..LEN_MIN - 1];
        for other in [&b""[..], short, b"\x40pass?\0\0and so on"] {
            assert_eq!(answer(other), None);
        }
    }
}
