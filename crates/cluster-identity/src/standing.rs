//! Whether an accepted peer would still be accepted: a link may outlive its certificates and the trust in them.

use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};

use super::Identity;
use super::chains::TlsRole;
use super::expiry::Expiry;
use super::trust::{Snapshot, Trust};

/// The state of a connection's certificates under the current trust.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CertificateStanding {
    /// A new connection would be accepted.
    Good,
    /// One of the two certificates expired this long ago.
    Expired(Duration),
    /// The peer's authority is no longer trusted, or its certificate now names another identity.
    Untrusted,
    /// The peer's certificate is revoked.
    Revoked,
    /// A certificate expired this long ago, but only of a side that has an accepted [token](crate::Token), and so can
    /// issue itself another at any time.
    Renewable(Duration),
}

/// The certificates that the two sides of a connection presented.
#[derive(Debug)]
pub struct Shown {
    identity: Identity,
    chain: Vec<CertificateDer<'static>>,
    shows: TlsRole,
    /// The time of the handshake.
    at: UnixTime,
    /// When this side's certificate expires.
    own_end: Option<Expiry>,
    /// `None` until the first check, so that the handshake does not wait for it. Locked for one check.
    found: Mutex<Option<Found>>,
}

/// The result of checking the peer's certificate.
#[derive(Debug, Clone, Copy)]
struct Found {
    /// The version of the trust for which the result is valid.
    version: u64,
    end: Expiry,
}

impl Shown {
    /// Records a handshake that was accepted at the time `at`.
    pub fn new(
        trust: &Trust,
        shows: TlsRole,
        (identity, chain): (Identity, Vec<CertificateDer<'static>>),
        at: UnixTime,
    ) -> Self {
        // If this side's certificate is invalid under its own trust, although the peer accepted it, its expiry is
        // unknown.
        let own_end = trust.current().own_end(at);
        Self { identity, chain, shows, at, own_end, found: Mutex::new(None) }
    }

    /// The state of the certificates at `now`.
    pub fn standing(&self, trust: &Trust, now: UnixTime) -> CertificateStanding {
        let snapshot = trust.current();
        let mut found = self.found.lock();
        let end = match *found {
            Some(Found { version, end }) if version == snapshot.version() => end,
            _ => match self.end(trust.own(), &snapshot) {
                Ok(end) => {
                    *found = Some(Found { version: snapshot.version(), end });
                    end
                }
                Err(Error::InvalidCertificate(CertificateError::Revoked)) => return CertificateStanding::Revoked,
                Err(_other) => return CertificateStanding::Untrusted,
            },
        };
        let expired = self.own_end.into_iter().chain([end]).filter(|end| end.unix_s < now.as_secs());
        // One that its holder cannot renew counts first.
        let Some(worst) = expired.min_by_key(|end| (end.is_renewable, end.unix_s)) else {
            return CertificateStanding::Good;
        };
        let since = Duration::from_secs(now.as_secs() - worst.unix_s);
        if worst.is_renewable { CertificateStanding::Renewable(since) } else { CertificateStanding::Expired(since) }
    }

    /// Verifies the peer's chain under the current trust, but at the time of the handshake: expiry is checked
    /// separately.
    fn end(&self, own: &Identity, snapshot: &Snapshot) -> Result<Expiry, Error> {
        let (leaf, between) = self.chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let validity = snapshot.chains.validity(self.shows, leaf, between, self.at)?;
        match snapshot.identify(own, leaf)? == self.identity {
            true => Ok(Expiry::of(&self.chain, validity)),
            false => Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)),
        }
    }

    /// The certificates that the peer presented.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// The peer's identity at the handshake.
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }
}
