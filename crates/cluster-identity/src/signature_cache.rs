//! Remembers which signatures of certificates were good.
//!
//! A peer's chain is checked in each handshake, again for its statements, and again for the standing of each link. Only
//! the arithmetic is remembered, whose result cannot change: trust, dates, usages and revocations are checked each time.

use std::collections::VecDeque;
use std::fmt;

use cluster_types::internal::sync::Mutex;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use crate::crypto::sha256;

/// Many more than the links that a node makes at once, in 8 KiB. The oldest is forgotten first.
const LEN_MAX: usize = 256;

/// Digests of good signatures, each with its algorithm, key and message. Locked for one search or insertion.
#[derive(Default)]
pub(super) struct SignatureCache(Mutex<VecDeque<[u8; 32]>>);

impl fmt::Debug for SignatureCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SignatureCache")
    }
}

impl SignatureCache {
    /// The same algorithm, which looks here first.
    pub(super) fn wrap(&self, algorithm: &dyn SignatureVerificationAlgorithm) -> impl SignatureVerificationAlgorithm {
        Cached { cache: self, algorithm }
    }
}

#[derive(Debug)]
struct Cached<'c, 'a> {
    cache: &'c SignatureCache,
    algorithm: &'a dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for Cached<'_, '_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // Each part is hashed alone, so that no byte can pass from one to the next.
        let parts = [&*self.public_key_alg_id(), &*self.signature_alg_id(), key, message, signature].map(sha256);
        let digest = sha256(parts.as_flattened());
        if self.cache.0.lock().contains(&digest) {
            return Ok(());
        }
        self.algorithm.verify_signature(key, message, signature)?;
        let mut digests = self.cache.0.lock();
        digests.truncate(LEN_MAX - 1);
        digests.push_front(digest);
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }

    fn fips(&self) -> bool {
        self.algorithm.fips()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rustls::pki_types::UnixTime;
    use rustls::pki_types::alg_id::{ECDSA_P256, ECDSA_SHA256, ECDSA_SHA384, ED25519};
    use rustls::server::danger::ClientCertVerifier;

    use super::*;
    use crate::statements::Signatures;
    use crate::trust::Trust;
    use crate::verify::MemberVerifier;
    use crate::{Authority, Validity};

    /// Gives the same verdict on every signature.
    #[derive(Debug)]
    struct Fixed {
        is_good: bool,
        ids: [AlgorithmIdentifier; 2],
    }

    const ACCEPTS: Fixed = Fixed { is_good: true, ids: [ECDSA_P256, ECDSA_SHA256] };
    const REFUSES: Fixed = Fixed { is_good: false, ..ACCEPTS };

    impl SignatureVerificationAlgorithm for Fixed {
        fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
            self.is_good.then_some(()).ok_or(InvalidSignature)
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            self.ids[0]
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            self.ids[1]
        }
    }

    #[test]
    fn only_the_very_same_good_signature_is_remembered_and_not_for_ever() {
        let cache = SignatureCache::default();
        let passes = |algorithm: Fixed, parts: [&str; 3]| {
            let [key, message, signature] = parts.map(str::as_bytes);
            cache.wrap(&algorithm).verify_signature(key, message, signature).is_ok()
        };
        let good = ["k", "m", "s"];
        assert!(passes(ACCEPTS, good) && passes(REFUSES, good));
        for other in [["x", "m", "s"], ["k", "x", "s"], ["k", "m", "x"], ["km", "", "s"]].repeat(2) {
            assert!(!passes(REFUSES, other), "{other:?}");
        }
        for ids in [[ED25519, ECDSA_SHA256], [ECDSA_P256, ECDSA_SHA384]] {
            assert!(!passes(Fixed { ids, ..REFUSES }, good), "{ids:?}");
        }
        for newer in 0..LEN_MAX {
            assert!(passes(REFUSES, good) && passes(ACCEPTS, ["k", &newer.to_string(), "s"]));
        }
        assert!(!passes(REFUSES, good));
    }

    #[test]
    fn handshakes_and_statements_share_signatures_but_check_dates() {
        const NOW: u64 = 1_795_000_000;
        let authority = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let [own, a, b] =
            ["own", "a", "b"].map(|name| authority.issue(&name.parse().unwrap(), Validity::days(NOW, 1)).unwrap());
        let verifier = MemberVerifier::new(Arc::new(Trust::new(&own).unwrap()));
        let accepts_a = |unix_s| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
            verifier.verify_client_cert(a.certificate(), &[], now).is_ok()
        };
        let computed = || own.signature_cache().0.lock().len();
        assert_eq!((accepts_a(NOW), computed()), (true, 1));
        let statements = Signatures::new(&own).unwrap();
        assert_eq!((statements.learn(&a.certificate_chain(), NOW), computed()), (true, 1));
        assert_eq!((statements.learn(&b.certificate_chain(), NOW), computed()), (true, 2));
        assert!(!accepts_a(NOW + 2 * 86_400));
    }
}
