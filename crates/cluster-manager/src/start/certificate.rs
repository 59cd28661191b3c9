//! Manages the credentials in use: replaces them everywhere at once, and knows how long they are still accepted and
//! which identities are revoked.

use std::sync::Arc;
use std::time::Duration;

use cluster_pool::Credentials;
use cluster_pool::identity::internal::{CredentialsInternals, Signatures};
use cluster_pool::identity::{ReloadError, Revocations};
use cluster_pool::internal::{CredentialsUser, PoolInternals};
use cluster_pool::pool::WeakPool;
use cluster_types::internal::sync::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::driver::Command;
use crate::machine::host::WallClock;

/// The users of the credentials. References are weak where they would keep an abandoned node alive.
#[derive(Debug)]
pub(crate) struct Users {
    pub(crate) pool: WeakPool,
    pub(crate) signatures: Arc<Signatures>,
    pub(crate) commands: mpsc::WeakSender<Command>,
    /// Notified when valid credentials replace ones that were not, or that a peer has refused.
    pub(crate) lapse_ended: Arc<Notify>,
}

/// The credentials in use.
#[derive(Debug)]
pub(crate) struct Certificate {
    wall_clock: Arc<dyn WallClock>,
    users: Users,
    /// Locked to read or to replace them, like `revoked`.
    held: Mutex<InUse>,
    revoked: Mutex<Revoked>,
    /// The result of verifying the revocation lists, until they or the credentials change. Locked before the others.
    verified: Mutex<Option<Result<(), String>>>,
}

#[derive(Debug)]
struct InUse {
    credentials: Credentials,
    /// Until when peers accept them, in seconds since 1970; cached, because finding out takes several signature checks.
    until: Option<u64>,
}

/// The revoked identities: those named by the owner of the node, and those named by the source of its credentials.
/// Neither list overrides the other.
#[derive(Debug, Clone, Default)]
pub(crate) struct Revoked {
    pub(crate) by_owner: Revocations,
    pub(crate) by_source: Revocations,
}

impl Revoked {
    pub(crate) fn all(&self) -> Revocations {
        self.by_owner.clone().and(self.by_source.clone())
    }
}

impl Certificate {
    /// Starts with the credentials in use and the identities already revoked.
    pub(crate) fn new(
        credentials: Credentials,
        revoked: Revoked,
        wall_clock: Arc<dyn WallClock>,
        users: Users,
    ) -> Self {
        let held = Mutex::new(InUse { credentials, until: None });
        Self { wall_clock, users, held, revoked: Mutex::new(revoked), verified: Mutex::default() }
    }

    fn now(&self) -> u64 {
        self.wall_clock.unix_ms() / 1_000
    }

    /// Replaces the identities that the owner has revoked. Returns the number of links closed.
    pub(crate) fn revoke_by_owner(&self, revoked: Revocations) -> usize {
        self.change(|held| held.by_owner = revoked)
    }

    /// Holds the locks to the end, so that the later of two changes wins.
    fn change(&self, change: impl FnOnce(&mut Revoked)) -> usize {
        let (mut verified, mut held) = (self.verified.lock(), self.revoked.lock());
        change(&mut held);
        let (revoked, credentials) = (held.all(), self.held.lock().credentials.clone());
        // Before they take effect: a verified list also covers the other keys of its authority.
        *verified = Some(revoked.check(&credentials).map_err(|e| e.to_string()));
        self.users.signatures.revoke(Arc::new(revoked.clone()));
        self.users.pool.upgrade().map_or(0, |pool| pool.revoke(revoked))
    }

    /// How long the credentials are still accepted: zero if they have expired, are not valid yet, or belong to an
    /// authority that is no longer trusted.
    pub(crate) fn left(&self) -> Duration {
        let now = self.now();
        let mut held = self.held.lock();
        if held.until.is_none() {
            // Credentials that are not valid now may become valid, so `None` is not cached.
            held.until = held.credentials.valid_until(now);
        }
        Duration::from_secs(held.until.map_or(0, |until| until.saturating_sub(now)))
    }

    /// The whole validity period of the certificate.
    pub(crate) fn span(&self) -> Duration {
        self.held.lock().credentials.validity().span()
    }

    /// The warning if the authority of the certificate expires soon or has expired.
    pub(crate) fn authority_warning(&self) -> Option<String> {
        let now = self.now();
        self.held.lock().credentials.authority_warning(now)
    }

    /// The fingerprints of the tokens that are accepted.
    pub(crate) fn tokens(&self) -> Vec<String> {
        self.held.lock().credentials.tokens()
    }

    pub(crate) fn revocations(&self) -> Revocations {
        self.revoked.lock().all()
    }

    /// Why a revocation list cannot be verified, if one cannot.
    pub(crate) fn unverified_list(&self) -> Option<String> {
        let verify = || {
            let credentials = self.held.lock().credentials.clone();
            self.revocations().check(&credentials).map_err(|e| e.to_string())
        };
        self.verified.lock().get_or_insert_with(verify).clone().err()
    }

    /// The problems of the revocation lists, if there are any.
    pub(crate) fn outdated_lists(&self) -> Vec<String> {
        self.revoked.lock().all().outdated(self.now())
    }
}

impl CredentialsUser for Certificate {
    /// Replaces the credentials, unless no peer would accept the new ones while the present ones are valid.
    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        let has_lapsed = self.left().is_zero();
        if let Err(error) = credentials.check(self.now())
            && !has_lapsed
        {
            return Err(ReloadError::Refused { reason: error.to_string() });
        }
        if let Some(pool) = self.users.pool.upgrade() {
            pool.reload(credentials)?;
        }
        self.users.signatures.reload(credentials)?;
        *self.held.lock() = InUse { credentials: credentials.clone(), until: None };
        *self.verified.lock() = None;
        if let Some(commands) = self.users.commands.upgrade() {
            // If the loop is behind or has ended, its earlier signatures stay valid.
            let _ = commands.try_send(Command::Resign);
        }
        // It lapses earlier for a peer whose clock is ahead.
        let was_refused = self.users.pool.upgrade().is_some_and(|pool| pool.take_certificate_refused());
        if (has_lapsed || was_refused) && !self.left().is_zero() {
            self.users.lapse_ended.notify_one();
        }
        Ok(())
    }

    fn revoke(&self, revoked: Revocations) {
        let before = self.revocations();
        let ended = self.change(|held| held.by_source = revoked);
        let lifted = before.news_in_words(&self.revocations());
        if let Some(first) = lifted.first() {
            let entries = lifted.len();
            tracing::warn!(entries, first, "revocations were lifted");
        }
        tracing::warn!(ended, "the revocation list has changed");
    }
}
