//! The body of a receipt. An erasure empties it.

use bytes::Bytes;

use crate::wire::Refusal;

/// What is kept under an id: a digest of the request, and its outcome. `None` if that outcome is not final.
pub(crate) fn body(request: &[u8], outcome: &Result<Bytes, Refusal>) -> Option<Bytes> {
    let (tag, rest) = match outcome {
        Ok(reply) => (0, &reply[..]),
        Err(Refusal::Rejected(reason)) => (1, reason.as_bytes()),
        Err(Refusal::Failed(reason)) => (2, reason.as_bytes()),
        Err(_) => return None,
    };
    Some([&blake3::hash(request).as_bytes()[..8], &[tag], rest].concat().into())
}

pub(crate) fn outcome_in(receipt: &Bytes, request: &[u8]) -> Result<Bytes, Refusal> {
    match receipt.strip_prefix(&blake3::hash(request).as_bytes()[..8]) {
        Some([0, reply @ ..]) => Ok(receipt.slice_ref(reply)),
        Some([1, reason @ ..]) => Err(Refusal::Rejected(String::from_utf8_lossy(reason).into_owned())),
        Some([2, reason @ ..]) => Err(Refusal::Failed(String::from_utf8_lossy(reason).into_owned())),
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
