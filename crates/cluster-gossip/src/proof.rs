//! A signature in its wire form, with the tag of the certificate that verifies it.

use std::fmt;
use std::sync::Arc;

/// The longest proof, in bytes: a signature by a 4,096-bit RSA key, and what precedes it.
pub const PROOF_LEN_MAX: usize = 544;

/// The longest certificate that is sent, in bytes, including the intermediate certificates up to its authority.
pub(crate) const CERTIFICATE_LEN_MAX: usize = 16 * 1024;

/// Identifies a certificate within a cluster. It only helps to find the certificate and proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CertificateTag(pub u64);

/// A signature as it is sent: the tag of the certificate, then the output of the signer's seal.
#[derive(Clone, PartialEq, Eq)]
#[doc(alias = "signature")]
pub struct Proof(Arc<Box<[u8]>>);

impl Proof {
    /// Combines a signature with the tag of the certificate whose key made it.
    #[must_use]
    pub fn new(certificate: CertificateTag, signature: &[u8]) -> Self {
        let bytes: Box<[u8]> = [&certificate.0.to_le_bytes()[..], signature].concat().into();
        Self(Arc::new(bytes))
    }

    /// Reads a proof from the wire. `None` if it is too short or too long to be one.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (9..=PROOF_LEN_MAX).contains(&bytes.len()).then(|| Self(Arc::new(bytes.into())))
    }

    /// The bytes to send.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The certificate whose key made the signature.
    #[must_use]
    pub fn certificate(&self) -> CertificateTag {
        let (tag, _) = self.0.split_first_chunk::<8>().unwrap_or((&[0; 8], &[]));
        CertificateTag(u64::from_le_bytes(*tag))
    }

    /// The signature, as the signer's seal made it.
    #[must_use]
    pub fn signature(&self) -> &[u8] {
        self.0.get(8..).unwrap_or_default()
    }
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proof({:016x}, {} bytes)", self.certificate().0, self.signature().len())
    }
}
