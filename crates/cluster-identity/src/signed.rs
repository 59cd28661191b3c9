//! The envelope that certificates and revocation lists share: a body, an algorithm and a signature (RFC 5280, 4.1).
//!
//! An ECDSA signature (r, s) has a twin, (r, n - s), which anyone can compute and every verifier accepts. A certificate
//! with such a signature therefore has two forms, and two fingerprints.
#![deny(clippy::cast_possible_truncation)]

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use x509_cert::der::asn1::{AnyRef, BitStringRef, UintRef};
use x509_cert::der::{self, Decode, Encode, Reader, SliceReader, Tag};

/// The algorithms that the tools of authorities offer and every build verifies.
pub(super) const ALGORITHMS: &str = "SHA-256 or SHA-384 (`-sha256` or `-md sha256` in openssl), or with Ed25519";

/// The orders n of P-256, P-384 and P-521 (FIPS 186-4, D.1.2).
const ORDERS: [&[u8]; 3] = [
    b"\xff\xff\xff\xff\x00\x00\x00\x00\xff\xff\xff\xff\xff\xff\xff\xff\
      \xbc\xe6\xfa\xad\xa7\x17\x9e\x84\xf3\xb9\xca\xc2\xfc\x63\x25\x51",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
      \xc7\x63\x4d\x81\xf4\x37\x2d\xdf\x58\x1a\x0d\xb2\x48\xb0\xa7\x7a\xec\xec\x19\x6a\xcc\xc5\x29\x73",
    b"\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
      \xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
      \xfa\x51\x86\x87\x83\xbf\x2f\x96\x6b\x7f\xcc\x01\x48\xf7\x09\xa5\xd0\
      \x3b\xb5\xc9\xb8\x89\x9c\x47\xae\xbb\x6f\xb7\x1e\x91\x38\x64\x09",
];

/// A certificate or a revocation list, in its three parts.
pub(super) struct Signed<'a> {
    body: &'a [u8],
    algorithm: AnyRef<'a>,
    signature: &'a [u8],
}

/// Whether a key has made a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signer {
    This,
    Another,
    /// The algorithm is not supported.
    Unknown,
}

impl<'a> Signed<'a> {
    pub(super) fn of(der: &'a [u8]) -> der::Result<Self> {
        AnyRef::from_der(der)?.sequence(|parts| {
            let (body, algorithm) = (parts.tlv_bytes()?, parts.decode()?);
            Ok(Self { body, algorithm, signature: BitStringRef::decode(parts)?.raw_bytes() })
        })
    }

    /// The tag of the body's first field. That field is the version, which version 1 leaves out.
    pub(super) fn first_tag(&self) -> der::Result<Tag> {
        Tag::peek(&SliceReader::new(AnyRef::from_der(self.body)?.value())?)
    }

    pub(super) fn signer(&self, key: &SubjectPublicKeyInfoDer<'_>, algorithms: &WebPkiSupportedAlgorithms) -> Signer {
        let mut fitting = algorithms.all.iter().filter(|a| *a.signature_alg_id() == *self.algorithm.value()).peekable();
        let (Some(_), Ok(key)) = (fitting.peek(), webpki::RawPublicKeyEntity::try_from(key)) else {
            return Signer::Unknown;
        };
        let verifies = fitting.any(|algorithm| key.verify_signature(*algorithm, self.body, self.signature).is_ok());
        if verifies { Signer::This } else { Signer::Another }
    }

    /// The same with the twin of its signature, if that is ECDSA. Only the issuer's key tells the curve, so there is one
    /// for each curve that the numbers fit.
    pub(super) fn twins(&self) -> impl Iterator<Item = Vec<u8>> {
        ORDERS.into_iter().filter_map(|order| self.twin(order).ok())
    }

    fn twin(&self, order: &[u8]) -> der::Result<Vec<u8>> {
        let (r, s) = AnyRef::from_der(self.signature)?
            .sequence(|numbers| der::Result::Ok((UintRef::decode(numbers)?, UintRef::decode(numbers)?)))?;
        let other = difference(order, s.as_bytes()).ok_or_else(|| Tag::Integer.value_error())?;
        let signature = [r, UintRef::new(&other)?].to_der()?;
        sequence(&[self.body, &self.algorithm.to_der()?, &BitStringRef::from_bytes(&signature)?.to_der()?].concat())
    }
}

/// The DER of a sequence with these contents.
pub(super) fn sequence(contents: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(Tag::Sequence, contents)?.to_der()
}

/// `a - b` of two big-endian numbers, unless that is negative.
fn difference(a: &[u8], b: &[u8]) -> Option<Vec<u8>> {
    let (mut result, mut lower, mut borrow) = (a.to_vec(), b.iter().rev(), false);
    for digit in result.iter_mut().rev() {
        let (less, under) = digit.overflowing_sub(lower.next().copied().unwrap_or(0));
        (*digit, borrow) = (less.wrapping_sub(borrow.into()), under || (borrow && less == 0));
    }
    (!borrow && lower.next().is_none()).then_some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn differences_are_those_of_numbers(a: u32, b: u32, shift in 0..32u32) {
            for b in [b >> shift, (a & 0xffff_ff00) | 0xff, (a & 0x00ff_ff00) | 0xff] {
                let expected = a.checked_sub(b).map(|less| less.to_be_bytes().to_vec());
                assert_eq!(difference(&a.to_be_bytes(), &b.to_be_bytes()), expected);
            }
        }
    }
}
