//! A record: a clear head, and then a payload and its place, which are sealed as a QUIC packet's payload is. The record's
//! number is the nonce. `docs/dev/wire.md` has the bytes.
#![deny(clippy::cast_possible_truncation)]

use std::ops::Range;

use bytes::{Buf, BufMut};
use rustls::quic::PacketKey;

use crate::quic::connection::credit::RECORD_LEN_MAX;

pub(super) const HEAD_LEN: usize = 16;
pub(super) const PAYLOAD_MAX: usize = 64 << 10;
const PLACE_LEN: usize = 17;
const TAG_LEN: usize = 16;

/// What a record has besides its payload.
pub(super) const OVERHEAD: usize = HEAD_LEN + PLACE_LEN + TAG_LEN;
pub(super) const LEN_MAX: usize = PAYLOAD_MAX + OVERHEAD;

const _: () = assert!(LEN_MAX <= RECORD_LEN_MAX);

/// Why a record was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum RecordError {
    #[error("a record has an impossible length")]
    Length,
    #[error("a record is missing")]
    Gap,
    #[error("a record was changed on its way")]
    Forged,
    #[error("a record is for a stream beyond the limit, or exceeds its stream's credit")]
    Overrun,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    /// Of the whole record.
    pub(super) len: usize,
    /// Bytes that are certain to follow this record, so that a reader may sleep until it has them too.
    pub(super) following: usize,
    pub(super) number: u64,
}

impl Head {
    pub(super) fn decode(mut bytes: &[u8]) -> Result<Self, RecordError> {
        if bytes.len() < HEAD_LEN {
            return Err(RecordError::Length);
        }
        let len = bytes.get_u32_le() as usize;
        let following = bytes.get_u32_le() as usize;
        let number = bytes.get_u64_le();
        if (OVERHEAD..=LEN_MAX).contains(&len) { Ok(Self { len, following, number }) } else { Err(RecordError::Length) }
    }

    fn encode(self, mut out: &mut [u8]) {
        out.put_u32_le(u32::try_from(self.len).expect("a record is short"));
        // Promising less is always right.
        out.put_u32_le(u32::try_from(self.following).unwrap_or(0));
        out.put_u64_le(self.number);
    }
}

/// Where a payload belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) stream: u64,
    /// The length of the stream's QUIC data before it.
    pub(super) position: u64,
    /// Whether the stream ends after it.
    pub(super) is_end: bool,
}

/// Leaves room for the head in an empty buffer. The payload is then appended.
pub(super) fn begin(buffer: &mut Vec<u8>) {
    buffer.extend_from_slice(&[0; HEAD_LEN]);
}

/// The length that a begun record will have.
pub(super) const fn sealed_len(buffer: &[u8]) -> usize {
    buffer.len() - HEAD_LEN + OVERHEAD
}

/// Completes a begun record.
pub(super) fn seal(key: &dyn PacketKey, buffer: &mut Vec<u8>, place: Place, number: u64, following: usize) {
    let len = sealed_len(buffer);
    buffer.reserve_exact(len - buffer.len());
    Head { len, following, number }.encode(buffer);
    buffer.put_u64_le(place.stream);
    buffer.put_u64_le(place.position);
    buffer.put_u8(place.is_end.into());
    let (head, body) = buffer.split_at_mut(HEAD_LEN);
    let tag = key.encrypt_in_place(number, head, body).expect("only gigabytes are too long to be encrypted");
    buffer.extend_from_slice(tag.as_ref());
}

/// Opens a whole record in place, and returns where its payload lies.
pub(super) fn open(key: &dyn PacketKey, record: &mut [u8]) -> Result<(Place, Range<usize>), RecordError> {
    let Head { len, number, .. } = Head::decode(record)?;
    if len != record.len() {
        return Err(RecordError::Length);
    }
    let (head, body) = record.split_at_mut(HEAD_LEN);
    let opened = key.decrypt_in_place(number, head, body).map_err(|_opaque| RecordError::Forged)?;
    let (payload, mut place) = opened.split_at(len - OVERHEAD);
    let place = Place { stream: place.get_u64_le(), position: place.get_u64_le(), is_end: place.get_u8() != 0 };
    Ok((place, HEAD_LEN..HEAD_LEN + payload.len()))
}

/// The key of the fuzzer and of the tests, which is all 1.
fn key_of_tests() -> Box<dyn PacketKey> {
    let cipher = super::secrets::cipher_of(&cluster_identity::default_provider()).expect("the defaults have AES-256");
    cipher.packet_key([1; 32].into(), [1; 12].into())
}

/// The check of the fuzzer and of its test. Returns whether the bytes are one record under a key and an IV of all 1.
/// Their front is also sealed as a payload, and must come back.
#[must_use]
pub fn check_record(bytes: &[u8]) -> bool {
    let key = key_of_tests();
    let payload = &bytes[..bytes.len().min(PAYLOAD_MAX)];
    let place = Place { stream: 4, position: bytes.len() as u64, is_end: bytes.len().is_multiple_of(2) };
    let mut sealed = Vec::new();
    begin(&mut sealed);
    sealed.extend_from_slice(payload);
    seal(&*key, &mut sealed, place, 7, 0);
    let (opened, range) = open(&*key, &mut sealed).expect("it was just sealed");
    assert_eq!((opened, &sealed[range]), (place, payload));
    open(&*key, &mut bytes.to_vec()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(payload: &[u8]) -> Vec<u8> {
        let mut record = Vec::new();
        begin(&mut record);
        record.extend_from_slice(payload);
        seal(&*key_of_tests(), &mut record, Place { stream: 4, position: 9, is_end: true }, 0x0102, 70_000);
        record
    }

    #[test]
    fn a_record_has_the_documented_head_and_hides_its_payload() {
        let record = sealed(b"a secret payload");
        assert_eq!(record[..16], [65, 0, 0, 0, 0x70, 0x11, 1, 0, 2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(record.len(), 65);
        assert!(!record.windows(6).any(|part| part == b"secret"));
    }

    #[test]
    fn no_changed_bit_and_no_other_length_passes() {
        let record = sealed(b"payload");
        assert!(check_record(&record));
        for bit in 0..8 * record.len() {
            let mut changed = record.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(!check_record(&changed), "bit {bit}");
        }
        assert!((0..record.len()).all(|len| !check_record(&record[..len])));
        assert!(!check_record(&[&record[..], &[0]].concat()));
    }

    #[test]
    fn damaged_records_are_read_or_refused() {
        outside_tools::check_parser("records", check_record);
    }
}
