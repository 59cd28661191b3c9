//! The cryptography library, chosen by a feature. No other file names one.
//!
//! ring is the default: with it a ClientHello fits into one datagram, and the build needs only a C compiler. AWS-LC is
//! available for users who require it, also as its FIPS build. If both are built, TLS uses AWS-LC, and ring makes the
//! keys of connection ids, as in quinn.

use std::sync::Arc;

#[cfg(all(any(feature = "aws-lc-rs", feature = "fips"), not(feature = "ring")))]
use aws_lc_rs as library;
#[cfg(feature = "ring")]
use ring as library;
use rustls::crypto::CryptoProvider;

pub(crate) use library::digest;
pub use library::{hkdf, hmac};

#[cfg(not(any(feature = "ring", feature = "aws-lc-rs", feature = "fips")))]
compile_error!("a crypto provider is needed: enable one of the features `ring` (the default), `aws-lc-rs` or `fips`");

/// The cryptography that this build uses unless the caller provides another.
///
/// ```
/// let provider = cluster_identity::default_provider();
/// println!("{} cipher suites; FIPS: {}", provider.cipher_suites.len(), provider.fips());
/// ```
#[must_use]
#[cfg_attr(
    not(any(feature = "aws-lc-rs", feature = "fips")),
    expect(
        deprecated,
        reason = "ring has no key exchange that withstands quantum computers, and the documentation says so"
    )
)]
pub fn default_provider() -> Arc<CryptoProvider> {
    #[cfg(any(feature = "aws-lc-rs", feature = "fips"))]
    return Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    #[cfg(not(any(feature = "aws-lc-rs", feature = "fips")))]
    return {
        use rustls::crypto::ring::{default_provider, kx_group};
        // The groups used everywhere on the web. P-384 is left out: rustls (0.23.49) would prefer it to the group for
        // which the client has sent a key. That costs every handshake a round trip, and in ring P-384 takes several
        // times as long as the rest of the handshake.
        let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
        Arc::new(CryptoProvider { kx_groups, ..default_provider() })
    };
}

/// SHA-256, from the library that this build uses.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest::digest(&digest::SHA256, bytes).as_ref().try_into().expect("SHA-256 is 32 bytes")
}

#[cfg(all(test, feature = "fips"))]
mod tests {
    #[test]
    fn everything_that_tls_uses_is_validated() {
        assert!(super::default_provider().fips());
    }
}
