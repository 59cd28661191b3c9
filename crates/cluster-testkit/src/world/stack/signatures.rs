//! Verifies each signature once for all nodes of a world: they all see the same certificates and statements, and the
//! answer depends on nothing but the key, the message and the signature.

use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use cluster_pool::identity::default_provider;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// A few megabytes. Then all are forgotten.
const VERIFIED_MAX: usize = 8_192;

thread_local! {
    /// The good signatures, each with its algorithm, key and message. A world runs on one thread.
    static VERIFIED: RefCell<HashSet<[Vec<u8>; 5]>> = RefCell::default();
}

/// The default cryptography, with a memory of good signatures.
pub(super) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = Arc::unwrap_or_clone(default_provider());
        let WebPkiSupportedAlgorithms { all, mapping } = &mut provider.signature_verification_algorithms;
        *all = memoised(all);
        *mapping = Vec::from_iter(mapping.iter().map(|(scheme, algorithms)| (*scheme, memoised(algorithms)))).leak();
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

fn memoised(algorithms: Algorithms) -> Algorithms {
    Vec::from_iter(algorithms.iter().map(|real| &*Box::leak(Box::new(Memoised(*real))) as _)).leak()
}

#[derive(Debug)]
struct Memoised(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for Memoised {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let signed = [&*self.public_key_alg_id(), &*self.signature_alg_id(), key, message, signature].map(Vec::from);
        VERIFIED.with_borrow_mut(|verified| {
            if !verified.contains(&signed) {
                self.0.verify_signature(key, message, signature)?;
                if verified.len() == VERIFIED_MAX {
                    verified.clear();
                }
                verified.insert(signed);
            }
            Ok(())
        })
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }

    fn fips(&self) -> bool {
        self.0.fips()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rustls::pki_types::alg_id::{ECDSA_SHA256, ED25519};

    use super::*;

    thread_local!(static ASKED: Cell<usize> = const { Cell::new(0) });

    /// As Ed25519, accepts the key followed by the message, if the key is one byte. Otherwise accepts nothing.
    #[derive(Debug)]
    struct Toy(AlgorithmIdentifier);

    impl SignatureVerificationAlgorithm for Toy {
        fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
            ASKED.set(ASKED.get() + 1);
            let is_good = self.0 == ED25519 && key.len() == 1 && signature == [key, message].concat();
            is_good.then_some(()).ok_or(InvalidSignature)
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            ED25519
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            self.0
        }
    }

    fn accepts(key: &str, message: &str, signature: &str) -> bool {
        Memoised(&Toy(ED25519)).verify_signature(key.as_bytes(), message.as_bytes(), signature.as_bytes()).is_ok()
    }

    #[test]
    fn a_good_signature_is_verified_once_and_vouches_for_nothing_else() {
        assert!(accepts("k", "ab", "kab") && accepts("k", "ab", "kab"));
        assert_eq!(ASKED.get(), 1);
        for (key, message, signature) in [("x", "ab", "kab"), ("k", "ax", "kab"), ("k", "ab", "x"), ("ka", "b", "kab")]
        {
            assert!(!accepts(key, message, signature), "{key} {message} {signature}");
            assert!(!accepts(key, message, signature), "a refusal is not remembered as good");
        }
        assert!(Memoised(&Toy(ECDSA_SHA256)).verify_signature(b"k", b"ab", b"kab").is_err());
    }

    #[test]
    fn the_memory_is_bounded() {
        assert!((0..=VERIFIED_MAX).all(|n| accepts("k", &n.to_string(), &format!("k{n}"))));
        assert!(VERIFIED.with_borrow(HashSet::len) <= VERIFIED_MAX);
    }
}
