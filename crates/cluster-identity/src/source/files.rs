//! Credentials in files that other tools write, such as cert-manager, the Vault agent, step-ca or SPIRE's helper.

use std::path::{Path, PathBuf};

use async_trait::async_trait;

use super::{CredentialsSource, apart};
use crate::files::read;
use crate::revocation::{Reading, RevocationFile};
use crate::{Credentials, CredentialsError, Identity, Naming, NodeSecret, PkiError, Revocations};

/// The files with a certificate, its key and the trusted authorities, and how the certificate names its holder. These
/// files are never written.
#[derive(Debug, Clone)]
pub struct CredentialFiles {
    certificate: PathBuf,
    key: PathBuf,
    authorities: PathBuf,
    naming: Naming,
    lists: Vec<RevocationFile>,
    revoked: Vec<RevocationFile>,
    secret: Option<PathBuf>,
}

impl CredentialFiles {
    /// The certificate with its intermediate certificates, its key, and the trusted authorities. These are three files,
    /// but two or all of them may be the same.
    pub fn new(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authorities: impl Into<PathBuf>,
        naming: Naming,
    ) -> Self {
        let (certificate, key, authorities) = (certificate.into(), key.into(), authorities.into());
        Self { certificate, key, authorities, naming, lists: Vec::new(), revoked: Vec::new(), secret: None }
    }

    /// Refuses certificates on the authorities' revocation lists in this file (PEM or DER), which must exist. Can be
    /// called more than once.
    #[must_use]
    pub fn with_revocation_list(mut self, list: impl Into<PathBuf>) -> Self {
        self.lists.push(RevocationFile::of_lists(list.into()));
        self
    }

    /// Refuses the members, clients and certificates named in this file, which must exist and have the format of
    /// [`Revocations`]. Can be called more than once.
    #[must_use]
    pub fn with_revoked(mut self, revoked: impl Into<PathBuf>) -> Self {
        self.revoked.push(RevocationFile::of_entries(revoked.into()));
        self
    }

    /// Keeps the node's secret in this file, which is created if it does not exist: see [`Credentials::with_secret`].
    #[must_use]
    pub fn with_secret(self, secret: impl Into<PathBuf>) -> Self {
        Self { secret: Some(secret.into()), ..self }
    }

    /// Checks that the files can be used at `unix_s`, and returns the identity that they are for. Writes nothing.
    ///
    /// # Errors
    /// A file cannot be read or does not contain what it should: the error names the file and says what to do. Or the
    /// certificate has expired or is not yet valid.
    pub fn check(&self, unix_s: u64) -> Result<Identity, PkiError> {
        let credentials = self.read(unix_s)?;
        credentials.check(unix_s).map_err(|e| PkiError::unusable(&self.certificate, &e))?;
        self.read_revocations()?.check(&credentials)?;
        self.secret.iter().filter(|path| path.exists()).try_for_each(|path| NodeSecret::kept_in(path).map(drop))?;
        Ok(credentials.identity().clone())
    }

    fn read(&self, unix_s: u64) -> Result<Credentials, PkiError> {
        let (certificate, key, authorities) = (read(&self.certificate)?, read(&self.key)?, read(&self.authorities)?);
        let credentials = Credentials::from_pem(&certificate, &key, &authorities, self.naming.clone());
        let credentials = credentials.and_then(|credentials| credentials.checked_but_for_time(unix_s));
        credentials.map_err(|e| PkiError::unusable(self.culprit(&e), &e))
    }

    /// Reads the revocations now, on this thread.
    ///
    /// # Errors
    /// A file cannot be read or does not contain what it should.
    pub fn read_revocations(&self) -> Result<Revocations, PkiError> {
        self.reading().whole()
    }

    fn reading(&self) -> Reading {
        self.revoked.iter().chain(&self.lists).map(RevocationFile::read).collect()
    }

    fn culprit(&self, error: &CredentialsError) -> &Path {
        match error {
            CredentialsError::Key { .. } | CredentialsError::OtherKey | CredentialsError::UnusableKey { .. } => {
                &self.key
            }
            CredentialsError::Authorities { .. } | CredentialsError::NoAuthority => &self.authorities,
            _ => &self.certificate,
        }
    }
}

#[async_trait]
impl CredentialsSource for CredentialFiles {
    async fn credentials(&self, unix_s: u64) -> Result<Credentials, PkiError> {
        let files = self.clone();
        apart(move || {
            let credentials = files.read(unix_s)?;
            match &files.secret {
                Some(path) => Ok(credentials.with_secret(NodeSecret::kept_in_or_new(path)?)),
                None => Ok(credentials),
            }
        })
        .await
    }

    async fn revocations(&self) -> Result<Revocations, PkiError> {
        let files = self.clone();
        apart(move || files.reading().whole_or_part()).await
    }
}
