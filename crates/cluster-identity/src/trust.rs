//! The certificate that a node presents and the authorities it trusts: one snapshot, read by both sides of every
//! handshake, so that a reload takes effect everywhere at once or not at all.

use std::sync::{Arc, OnceLock};

use cluster_types::internal::sync::RwLock;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::chains::{Chains, TlsRole};
use super::expiry::Expiry;
use super::{Credentials, Identity, Naming, ReloadError, Revocations};
use crate::credentials::CredentialsInternals;
use crate::input::Secret;

/// The settings for one handshake.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub(crate) certified_key: Secret<Arc<CertifiedKey>>,
    pub(super) naming: Naming,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    /// The chain check under these authorities.
    pub(super) chains: Chains,
    pub(super) revoked: Arc<Revocations>,
    /// Grows whenever peers accepted so far may no longer be.
    version: u64,
    /// See [`own_end`](Self::own_end). Set on first use.
    own_end: OnceLock<Option<Expiry>>,
}

impl Snapshot {
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// When this side's certificate expires, for a peer that trusts the same authorities.
    /// Determined once, for the first `now`.
    pub(super) fn own_end(&self, now: UnixTime) -> Option<Expiry> {
        *self.own_end.get_or_init(|| {
            let (leaf, between) = self.certified_key.cert.split_first()?;
            let validity = self.chains.validity(TlsRole::Server, leaf, between, now).ok()?;
            Some(Expiry::of(&self.certified_key.cert, validity))
        })
    }
}

/// The current snapshot.
#[derive(Debug)]
pub struct Trust {
    own: Identity,
    provider: Arc<CryptoProvider>,
    /// Locked to copy or replace the `Arc`, never across an await.
    current: RwLock<Arc<Snapshot>>,
}

impl Trust {
    /// Trusts the authorities of these credentials. Fails if one of them cannot be used.
    pub fn new(credentials: &Credentials) -> Result<Self, String> {
        let provider = Arc::clone(credentials.provider());
        let current = Snapshot {
            certified_key: Secret(Arc::clone(credentials.certified_key())),
            naming: credentials.naming().clone(),
            authorities: credentials.authorities().to_vec(),
            chains: Chains::under(credentials.authorities(), &provider)?.with_cache(credentials.signature_cache()),
            revoked: Arc::default(),
            version: 0,
            own_end: OnceLock::new(),
        };
        Ok(Self { own: credentials.identity().clone(), provider, current: RwLock::new(Arc::new(current)) })
    }

    /// What is trusted at this moment.
    pub fn current(&self) -> Arc<Snapshot> {
        Arc::clone(&self.current.read())
    }

    /// The holder of the credentials.
    pub const fn own(&self) -> &Identity {
        &self.own
    }

    /// The cryptography that checks signatures.
    pub const fn provider(&self) -> &Arc<CryptoProvider> {
        &self.provider
    }

    /// Switches to other credentials of the same holder.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        if *credentials.identity() != self.own {
            let (own, found) = (Box::new(self.own.clone()), Box::new(credentials.identity().clone()));
            return Err(ReloadError::OtherIdentity { own, found });
        }
        let mut current = self.current.write();
        let authorities = credentials.authorities();
        let is_as_before = authorities == current.authorities && credentials.naming().is_same_as(&current.naming);
        let chains = match authorities == current.authorities {
            true => Ok(current.chains.clone()),
            false => Chains::under(authorities, &self.provider).map(|new| new.with_revoked(&current.revoked)),
        };
        *current = Arc::new(Snapshot {
            certified_key: Secret(Arc::clone(credentials.certified_key())),
            naming: credentials.naming().clone(),
            authorities: authorities.to_vec(),
            chains: chains.map_err(|reason| ReloadError::Unusable { reason })?,
            revoked: Arc::clone(&current.revoked),
            version: current.version + u64::from(!is_as_before),
            own_end: OnceLock::new(),
        });
        Ok(())
    }

    /// Replaces the revocations.
    pub fn revoke(&self, revoked: Arc<Revocations>) {
        let mut current = self.current.write();
        let chains = current.chains.with_revoked(&revoked);
        *current = Arc::new(Snapshot { revoked, chains, version: current.version + 1, ..Snapshot::clone(&current) });
    }
}

/// Presents the current certificate, on either side of a handshake.
#[derive(Debug)]
pub struct OwnCertificate(pub Arc<Trust>);

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().certified_key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().certified_key))
    }
}
