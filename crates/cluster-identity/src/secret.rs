//! A node's random secret, which outlives its restarts and its certificates.

use std::fmt;
use std::path::Path;

use super::PkiError;
use super::files::{Access, place_new, read_text};
use crate::crypto::hmac;

/// Random bytes that outlive restarts and certificate rotation. Connection ids and stateless-reset tokens are derived
/// from them, which is how a restarted node tells its peers within a round trip that their old connections are gone.
///
/// ```
/// use cluster_identity::{Authority, NodeSecret, Validity};
///
/// let (now, home) = (std::time::UNIX_EPOCH.elapsed()?.as_secs(), tempfile::tempdir()?);
/// let path = home.path().join("a.secret");
/// let credentials = Authority::generate("demo".parse()?, now)?.issue(&"a".parse()?, Validity::days(now, 1))?;
/// let credentials = credentials.with_secret(NodeSecret::kept_in(&path)?);
///
/// // The next start finds the same secret.
/// let kept = std::fs::read(&path)?;
/// NodeSecret::kept_in(&path)?;
/// assert_eq!(std::fs::read(&path)?, kept);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct NodeSecret([u8; 32]);

impl NodeSecret {
    /// A fresh secret.
    ///
    /// # Errors
    /// The system has no randomness.
    pub fn generate() -> Result<Self, PkiError> {
        let mut bytes = [0; 32];
        getrandom::fill(&mut bytes).map_err(|e| PkiError::Issue { reason: e.to_string() })?;
        Ok(Self(bytes))
    }

    /// A secret from its bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The secret that is stored in a file, which is created if it does not exist.
    ///
    /// # Errors
    /// The file cannot be read or written, or contains something else.
    pub fn kept_in(path: &Path) -> Result<Self, PkiError> {
        if !path.exists() {
            place_new(path, hex::encode(Self::generate()?.0).as_bytes(), Access::Owner)?;
        }
        let unusable =
            || PkiError::Unusable { path: path.to_owned(), reason: "it must hold 64 hexadecimal digits".into() };
        parse_hex(read_text(path)?.trim()).map(Self).ok_or_else(unusable)
    }

    /// Like [`kept_in`](Self::kept_in), but if the file cannot be created, as in a read-only directory, returns a
    /// secret that lasts as long as the process.
    ///
    /// # Errors
    /// The file exists but cannot be read, or contains something else.
    pub fn kept_in_or_new(path: &Path) -> Result<Self, PkiError> {
        match Self::kept_in(path) {
            Err(PkiError::File { source, .. }) if !path.exists() => {
                tracing::debug!(path = %path.display(), reason = %source, "the secret cannot be stored: peers will take longer to notice a restart");
                Self::generate()
            }
            other => other,
        }
    }
}

impl fmt::Debug for NodeSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeSecret(..)")
    }
}

pub(super) fn parse_hex(text: &str) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(text).ok()
}

/// What sibling crates need of [`NodeSecret`].
pub trait NodeSecretInternals {
    /// Derives a key for one purpose: the HMAC-SHA256 of the purpose under the secret.
    fn derive(&self, purpose: &str) -> [u8; 32];
}

impl NodeSecretInternals for NodeSecret {
    fn derive(&self, purpose: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let tag = hmac::sign(&key, purpose.as_bytes());
        tag.as_ref().try_into().expect("HMAC-SHA256 is 32 bytes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_the_same_after_a_restart_where_it_can_be_kept() {
        let dir = tempfile::tempdir().unwrap();
        let kept = |path: &str| NodeSecret::kept_in_or_new(&dir.path().join(path)).unwrap().derive("test");
        assert_eq!(kept("a.secret"), kept("a.secret"));
        assert_ne!(kept("a.secret"), kept("b.secret"));
        // No file can be written there: each process has its own secret.
        assert_ne!(kept("nowhere/a.secret"), kept("nowhere/a.secret"));
        // A damaged file is never replaced.
        std::fs::write(dir.path().join("a.secret"), "zz").unwrap();
        let damaged = NodeSecret::kept_in_or_new(&dir.path().join("a.secret")).unwrap_err().to_string();
        assert!(damaged.contains("64 hexadecimal digits"), "{damaged}");
    }
}
