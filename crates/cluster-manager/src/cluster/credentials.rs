//! Replacing a running node's credentials, and revoking those of others.

use cluster_pool::pool::RenewalError;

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
        match &self.0.held.renewal {
            Some(renewal) => renewal.look_now().await,
            None => Ok(false),
        }
    }
}
