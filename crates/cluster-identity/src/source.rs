//! Sources of credentials that change while a process runs: files that other programs replace, a directory whose
//! authority renews them, or a token.

mod files;
mod token;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::internal::sync::Mutex;

pub use files::CredentialFiles;
pub use token::TokenSource;

use super::{Credentials, Pki, PkiError, Revocations, Role};
use crate::fault::display_chain;

/// Provides credentials repeatedly, so that a running process can adopt new ones.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait CredentialsSource: Send + Sync + fmt::Debug {
    /// Returns the current credentials, at `unix_s` seconds since 1970. They must always belong to the same holder.
    /// Must not block the thread.
    ///
    /// # Errors
    /// There are no usable credentials. The previous ones stay in use, and the source is asked again later.
    async fn credentials(&self, unix_s: u64) -> Result<Credentials, PkiError>;

    /// Returns the current revocations; none by default. Called even if `credentials` fails, so that a fault in one
    /// does not block the other.
    ///
    /// # Errors
    /// The revocations cannot be determined. The previous ones stay in force, together with those in a
    /// [`PkiError::PartlyRead`].
    async fn revocations(&self) -> Result<Revocations, PkiError> {
        Ok(Revocations::none())
    }
}

/// Runs blocking work on a thread for such work.
async fn apart<T: Send + 'static>(work: impl FnOnce() -> Result<T, PkiError> + Send + 'static) -> Result<T, PkiError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|e| Err(PkiError::Issue { reason: format!("the files could not be read: {e}") }))
}

/// The files of one node or client in a directory of keys. If the authority's key is there, missing files are issued
/// and certificates renewed.
#[derive(Debug)]
struct PkiSource {
    pki: Pki,
    holder: Role,
    /// Why the last attempt to issue a certificate failed, so that the reason is logged only once.
    last_warning: Mutex<Option<String>>,
}

impl Pki {
    /// The credentials of a node or client, read repeatedly. If the authority's key is in the directory, they are
    /// [renewed](Self::load_or_issue) before they expire.
    #[must_use]
    pub fn source(self, holder: impl Into<Role>) -> Arc<dyn CredentialsSource> {
        Arc::new(PkiSource { pki: self, holder: holder.into(), last_warning: Mutex::default() })
    }
}

#[async_trait]
impl CredentialsSource for PkiSource {
    async fn credentials(&self, unix_s: u64) -> Result<Credentials, PkiError> {
        let (pki, holder) = (self.pki.clone(), self.holder.clone());
        let (credentials, obstacle) = apart(move || pki.load_or_try_to_issue(&holder, unix_s)).await?;
        let obstacle = obstacle.map(|error| display_chain(&error));
        let mut last_warning = self.last_warning.lock();
        if let Some(reason) = obstacle.as_ref().filter(|reason| last_warning.as_ref() != Some(reason)) {
            tracing::warn!(%reason, "the authority's key is present, but issuing a new certificate failed: using the existing one");
        }
        *last_warning = obstacle;
        Ok(credentials)
    }

    async fn revocations(&self) -> Result<Revocations, PkiError> {
        let pki = self.pki.clone();
        apart(move || pki.reading().whole_or_part()).await
    }
}
