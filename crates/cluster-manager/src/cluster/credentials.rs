//! Replacing a running node's credentials, and revoking those of others.

use cluster_pool::identity::{CredentialsUser, RenewalError};
use cluster_pool::{Credentials, ReloadError, Revocations};

use super::Cluster;

/// # Credentials
impl Cluster {
    /// Reads the [source](Self::from_source) of the credentials now instead of at its next time. Returns whether there
    /// was something new, which is then in use; always `false` if the node has no source.
    ///
    /// A link keeps the certificates that it was opened with, and the peer's signatures are accepted while it lasts. It
    /// is replaced when one of them has been expired for `certificate_grace`, or when their authority is no longer
    /// trusted. Streams that are still open on the old link a minute later are cut.
    ///
    /// If a node has issued the expired certificate to itself from a token, only the control link is replaced. Streams
    /// between such nodes last until a name is revoked or the token is withdrawn. Certificates from
    /// `cluster token issue` expire like any other.
    ///
    /// # Errors
    /// What the source returns cannot be used: the previous credentials stay in use.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn renew_now(&self) -> Result<bool, RenewalError> {
        match &self.0.renewal {
            Some(renewal) => renewal.look_now().await,
            None => Ok(false),
        }
    }

    /// Uses other credentials from now on, and trusts their authorities: after a certificate was renewed or an
    /// authority replaced. Links stay open, except those to members whose authority is no longer trusted: these are
    /// drained. A node that was started [from a source](Self::from_source) does this by itself.
    ///
    /// # Errors
    /// The credentials belong to another identity, no peer would accept them now, or they cannot be used: the previous
    /// ones stay in use.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.0.certificate.reload(credentials)
    }

    /// Stops accepting these identities and closes every link to them. The list replaces the one given here before.
    /// Returns the number of links closed. What the [source](Self::from_source) of the credentials revokes stays
    /// revoked as well.
    pub fn revoke(&self, revoked: Revocations) -> usize {
        self.0.certificate.revoke_by_owner(revoked)
    }

    /// All that is revoked on this node: by [`revoke`](Self::revoke), and by the source of its credentials.
    #[must_use]
    pub fn revocations(&self) -> Revocations {
        self.0.certificate.revocations()
    }
}
