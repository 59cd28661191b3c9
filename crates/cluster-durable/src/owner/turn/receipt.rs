//! A *receipt* is the idempotency record under a request's id, which gives a *repeat*, a later attempt with that id,
//! the outcome of the first.
//!
//! Its body has the first 8 bytes of the request's BLAKE3 hash, a tag, and the reply or the reason. Erasing the key
//! empties the body. Stores hold receipts, so this layout cannot change.

use bytes::Bytes;

use crate::wire::Refusal;

const REPLY: u8 = 0;
/// The handler has refused the request.
const REJECTED: u8 = 1;
/// The run has failed, as by a panic.
const FAILED: u8 = 2;

/// Returns `None` if the outcome is not final, so that a repeat runs again.
pub(crate) fn body(request: &[u8], outcome: &Result<Bytes, Refusal>) -> Option<Bytes> {
    let (tag, rest) = match outcome {
        Ok(reply) => (REPLY, &reply[..]),
        Err(Refusal::Rejected(reason)) => (REJECTED, reason.as_bytes()),
        Err(Refusal::Failed(reason)) => (FAILED, reason.as_bytes()),
        Err(_) => return None,
    };
    Some([&blake3::hash(request).as_bytes()[..8], &[tag], rest].concat().into())
}

/// Gives `Refusal::IdReused` if the receipt belongs to another request, or has been emptied.
pub(crate) fn outcome_in(receipt: &Bytes, request: &[u8]) -> Result<Bytes, Refusal> {
    match receipt.strip_prefix(&blake3::hash(request).as_bytes()[..8]) {
        Some([REPLY, reply @ ..]) => Ok(receipt.slice_ref(reply)),
        Some([REJECTED, reason @ ..]) => Err(Refusal::Rejected(String::from_utf8_lossy(reason).into_owned())),
        Some([FAILED, reason @ ..]) => Err(Refusal::Failed(String::from_utf8_lossy(reason).into_owned())),
        _ => Err(Refusal::IdReused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_keeps_its_form() {
        // BLAKE3 of no bytes begins with these eight.
        for (tag, outcome) in [Ok("A".into()), Err(Refusal::Rejected("A".into())), Err(Refusal::Failed("A".into()))]
            .into_iter()
            .enumerate()
        {
            let receipt = body(b"", &outcome).unwrap();
            assert_eq!(hex::encode(&receipt), format!("af1349b9f5f9a1a60{tag}41"));
            assert_eq!(outcome_in(&receipt, b""), outcome);
        }
    }
}
