//! Checks whether a certificate chains up to a trusted authority, and whether any certificate in the chain is
//! revoked. Uses webpki, for both sides of a handshake.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error, RootCertStore};
use webpki::{Cert, EndEntityCert, KeyUsage, VerifiedPath};

use super::facts::validity_of;
use super::signature_cache::SignatureCache;
use super::{Revocations, Validity, signed};

/// The longest certificate chain that is accepted.
pub(super) const CHAIN_MAX: usize = 8;

/// The role in which a peer presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsRole {
    /// The side that was dialled.
    Server,
    /// The side that dials.
    Client,
}

/// The trusted authorities and what is revoked below them.
#[derive(Clone)]
pub(super) struct Chains {
    roots: Arc<RootCertStore>,
    /// The certificates of `roots`, in the same order.
    authorities: Arc<[CertificateDer<'static>]>,
    /// Verifies clients under the same authorities. Used only for its precise error messages.
    clients: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    cache: Arc<SignatureCache>,
    revoked: Arc<Revocations>,
}

impl std::fmt::Debug for Chains {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Chains({} authorities, {} revocations)", self.roots.len(), self.revoked.len())
    }
}

impl Chains {
    /// Trusts these authorities. One may be an intermediate authority: then nothing above it is checked.
    pub(super) fn under(
        authorities: &[CertificateDer<'static>],
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            let added = roots.add(authority.clone());
            added.map_err(|e| format!("the authority's certificate cannot be trusted: {e}"))?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider)).build();
        let clients = clients.map_err(|e| format!("the authority's certificate cannot be used: {e}"))?;
        let (authorities, algorithms) = (authorities.into(), provider.signature_verification_algorithms);
        Ok(Self { roots, authorities, clients, algorithms, cache: Arc::default(), revoked: Arc::default() })
    }

    /// Shares good signatures with others that use the same provider.
    pub(super) fn with_cache(self, cache: Arc<SignatureCache>) -> Self {
        Self { cache, ..self }
    }

    /// Replaces the revocations.
    pub(super) fn with_revoked(&self, revoked: &Arc<Revocations>) -> Self {
        Self { revoked: Arc::clone(revoked), ..self.clone() }
    }

    /// Checks a certificate at `now`, with the intermediate certificates between it and an authority.
    pub(super) fn check(
        &self,
        shows: TlsRole,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.walk(shows, leaf, between, now, |_way| Ok(()))
    }

    /// Like `check`; also returns the period in which the certificate and its intermediates are all valid. The expiry
    /// of a trusted authority is ignored.
    pub(super) fn validity(
        &self,
        shows: TlsRole,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Validity, Error> {
        self.walk(shows, leaf, between, now, |way| {
            let of =
                |certificate: &CertificateDer<'_>| validity_of(certificate).map_err(|e| Error::General(e.to_string()));
            way.intermediate_certificates().try_fold(of(leaf)?, |all, next| Ok(all.and(of(&next.der())?)))
        })
    }

    /// The trusted authority of a certificate that is valid at `now`. Of an authority that was renewed with its key, this
    /// is the certificate that lasts longest.
    pub(super) fn authority_of(
        &self,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<&CertificateDer<'static>> {
        let end = |certificate: &&CertificateDer<'_>| validity_of(certificate).ok().map(|valid| valid.until_unix_s);
        let found = self.walk(TlsRole::Client, leaf, between, now, |way| {
            let trusted = self.roots.roots.iter().zip(&*self.authorities).filter(|(root, _)| *root == way.anchor());
            Ok(trusted.map(|(_, certificate)| certificate).max_by_key(end))
        });
        found.ok()?
    }

    fn walk<T>(
        &self,
        shows: TlsRole,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
        then: impl FnOnce(&VerifiedPath<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let usage = match shows {
            TlsRole::Server => KeyUsage::server_auth(),
            TlsRole::Client => KeyUsage::client_auth(),
        };
        let cached: Vec<_> = self.algorithms.all.iter().map(|algorithm| self.cache.wrap(*algorithm)).collect();
        let algorithms: Vec<_> = cached.iter().map(|cached| cached as &dyn SignatureVerificationAlgorithm).collect();
        let parsed = EndEntityCert::try_from(leaf);
        let way = parsed.as_ref().map_err(Clone::clone).and_then(|parsed| {
            parsed.verify_for_usage(&algorithms, &self.roots.roots, between, now, usage, None, None)
        });
        match way {
            Ok(way) if self.is_revoked(&way) => Err(Error::InvalidCertificate(CertificateError::Revoked)),
            Ok(way) => then(&way),
            Err(error) => {
                Err(self.in_words(shows, leaf, between, now).unwrap_or_else(|| Error::General(error.to_string())))
            }
        }
    }

    /// Whether a certificate on the way is revoked, by its fingerprint or by its issuer's list.
    fn is_revoked(&self, way: &VerifiedPath<'_>) -> bool {
        if self.revoked.is_empty() {
            return false;
        }
        // An authority that was renewed with its key stays trusted through the certificate that is not revoked.
        let mut trusted = self.roots.roots.iter().zip(&*self.authorities).filter(|(root, _)| *root == way.anchor());
        if trusted.all(|(_, certificate)| self.revoked.fingerprints_name(certificate)) {
            return true;
        }
        // A key that cannot be read is none that could clear a certificate.
        let anchor = signed::sequence(&way.anchor().subject_public_key_info).unwrap_or_default();
        let issuers = way.intermediate_certificates().map(Cert::subject_public_key_info).chain([anchor.into()]);
        let certificates = std::iter::once(&**way.end_entity()).chain(way.intermediate_certificates());
        certificates.zip(issuers).any(|(certificate, issuer)| {
            self.revoked.fingerprints_name(&certificate.der())
                || self.revoked.lists_name(certificate, &issuer, &self.algorithms)
        })
    }

    /// rustls' error for the same fault: it determines the alert that the peer gets.
    fn in_words(
        &self,
        shows: TlsRole,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<Error> {
        let checked = match shows {
            TlsRole::Client => self.clients.verify_client_cert(leaf, between, now).map(drop),
            TlsRole::Server => ParsedCertificate::try_from(leaf).and_then(|parsed| {
                verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, between, now, self.algorithms.all)
            }),
        };
        checked.err()
    }
}

/// Encodes a certificate and its intermediate certificates: each is preceded by its length in four bytes,
/// little-endian.
#[must_use]
pub fn encode_chain(chain: &[CertificateDer<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for certificate in chain {
        let len = u32::try_from(certificate.len()).unwrap_or(u32::MAX);
        bytes.extend_from_slice(&len.to_le_bytes());
        bytes.extend_from_slice(certificate);
    }
    bytes
}

pub(super) fn decode_chain(mut bytes: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    let mut chain = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk::<4>() {
        let (certificate, rest) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*len)).ok()?)?;
        if chain.len() == CHAIN_MAX {
            return None;
        }
        chain.push(CertificateDer::from(certificate));
        bytes = rest;
    }
    bytes.is_empty().then_some(chain)
}
