//! Checks whether a certificate chains up to a trusted authority, and whether an authority in the chain has revoked any
//! of them. Uses webpki, for both sides of a handshake.
//!
//! Revocation lists are checked one by one, after the chain is known. Given all at once, webpki uses the first list
//! with the authority's name, and refuses every certificate below if another key signed that list. This would happen
//! after an authority has got a new key, with both lists in one directory.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error, RootCertStore};
use webpki::{
    CertRevocationList, EndEntityCert, ExpirationPolicy, KeyUsage, RevocationCheckDepth, RevocationOptionsBuilder,
    UnknownStatusPolicy, VerifiedPath,
};

use super::Validity;
use super::facts::CertificateFacts;

/// The role in which a peer presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TlsRole {
    /// The side that was dialled.
    Server,
    /// The side that dials.
    Client,
}

/// The trusted authorities and their revocation lists.
#[derive(Clone)]
pub(super) struct Chains {
    roots: Arc<RootCertStore>,
    /// Verifies clients under the same authorities. Used only for its precise error messages.
    clients: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    lists: Vec<Arc<CertRevocationList<'static>>>,
}

impl std::fmt::Debug for Chains {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Chains({} authorities, {} lists)", self.roots.len(), self.lists.len())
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
        Ok(Self { roots, clients, algorithms: provider.signature_verification_algorithms, lists: Vec::new() })
    }

    /// Replaces the revocation lists.
    pub(super) fn with_lists(&self, lists: Vec<Arc<CertRevocationList<'static>>>) -> Self {
        Self { lists, ..self.clone() }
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
            let of = |certificate: &CertificateDer<'_>| {
                let facts = CertificateFacts::of(certificate);
                facts.map(|facts| facts.validity).map_err(|e| Error::General(e.to_string()))
            };
            way.intermediate_certificates().try_fold(of(leaf)?, |all, next| Ok(all.and(of(&next.der())?)))
        })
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
        let parsed = EndEntityCert::try_from(leaf);
        let way = parsed.as_ref().map_err(Clone::clone).and_then(|parsed| {
            parsed.verify_for_usage(self.algorithms.all, &self.roots.roots, between, now, usage, None, None)
        });
        match way {
            Ok(way) => {
                self.refuse_revoked(&way, usage, now)?;
                then(&way)
            }
            Err(error) => {
                Err(self.in_words(shows, leaf, between, now).unwrap_or_else(|| Error::General(error.to_string())))
            }
        }
    }

    fn refuse_revoked(&self, way: &VerifiedPath<'_>, usage: KeyUsage, now: UnixTime) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }
        let between: Vec<CertificateDer<'_>> = way.intermediate_certificates().map(|next| next.der()).collect();
        let anchor = [way.anchor().clone()];
        let is_on_the_way = |name: &[u8]| {
            way.end_entity().issuer() == name || way.intermediate_certificates().any(|next| next.issuer() == name)
        };
        for list in self.lists.iter().filter(|list| is_on_the_way(list.issuer())) {
            let one = [&**list];
            let Ok(asked) = RevocationOptionsBuilder::new(&one) else { continue };
            // An expired list still names revoked certificates, and an authority need not have a list.
            let asked = asked.with_depth(RevocationCheckDepth::Chain).with_status_policy(UnknownStatusPolicy::Allow);
            let asked = asked.with_expiration_policy(ExpirationPolicy::Ignore).build();
            let looked = way.end_entity().verify_for_usage(
                self.algorithms.all,
                &anchor,
                &between,
                now,
                usage,
                Some(asked),
                None,
            );
            match looked {
                Err(webpki::Error::CertRevoked) => return Err(Error::InvalidCertificate(CertificateError::Revoked)),
                // The list belongs to another authority of that name, or to one that may not sign lists: it says
                // nothing about this certificate.
                Err(error) => tracing::debug!(%error, "a revocation list does not belong to an authority of its name"),
                Ok(_) => {}
            }
        }
        Ok(())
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
