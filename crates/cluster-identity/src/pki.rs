//! The directory with a cluster's keys, shared by any number of agents, which may all start at once.
//!
//! It contains `ca.crt`, `ca.key` (only where certificates are issued), and for each node `NAME.crt`, `NAME.key` and
//! `NAME.secret`; the files of clients are in `clients`. Each file is written beside its destination and then moved
//! there. Keys and secrets are hard-linked into place, which fails if the file exists, so the second process uses the
//! first one's file. There is no lock file that a killed process could leave behind, and the next command completes
//! what an interrupted one began.

pub(crate) mod report;
mod request;
mod revoked;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_types::{ClusterName, NodeId};
use rcgen::{KeyPair, PKCS_ED25519};
use rustls::pki_types::CertificateDer;

pub use report::CertificateReport;

use super::authority::{Authority, NODE_LIFETIME};
use super::error::RESERVED;
use super::facts::CertificateFacts;
use super::files::{Access, file_error, place, place_new, read, remove_abandoned};
use super::revocation::RevocationFile;
use super::token_name::TokenName;
use super::{Credentials, CredentialsError, Identity, Naming, NodeSecret, PkiError, Role, Tokens, Validity, encoded};
use crate::authority::cluster_of_authority;

/// The directory of the clients' files. Node names cannot contain a `/`, so it clashes with none of their files.
const CLIENTS: &str = "clients";

/// A directory of keys and certificates.
#[derive(Debug, Clone)]
pub struct Pki {
    dir: PathBuf,
    naming: Naming,
    /// Revocation lists outside the directory.
    lists: Vec<RevocationFile>,
    revoked: Vec<RevocationFile>,
}

impl Pki {
    /// The directory at `dir`, which need not exist yet.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), naming: Naming::uris(), lists: Vec::new(), revoked: Vec::new() }
    }

    /// Uses certificates signed by another authority, with names of its own. Then the cluster's name is not taken from
    /// the authority's certificate.
    #[must_use]
    pub fn named_by(self, naming: Naming) -> Self {
        Self { naming, ..self }
    }

    /// Creates an authority for a cluster, and the directory if it does not exist. If an earlier call was interrupted
    /// before it wrote the certificate, this one completes the authority.
    ///
    /// # Errors
    /// [`PkiError::AuthorityExists`] if the directory already contains one, or the directory cannot be written.
    pub fn init(&self, cluster: ClusterName, unix_s: u64) -> Result<(), PkiError> {
        fs::create_dir_all(&self.dir).map_err(|e| file_error(&self.dir, e))?;
        remove_abandoned(&self.dir);
        let exists = || PkiError::AuthorityExists { dir: self.dir.clone() };
        if self.authority_path("crt").exists() {
            return Err(exists());
        }
        let path = self.authority_path("key");
        let authority = Authority::with_key(cluster, self.key_at(&path)?, unix_s)?;
        let made =
            place_new(&self.authority_path("crt"), pem_of(authority.certificate()).as_bytes(), Access::Everybody)?;
        if made { Ok(()) } else { Err(exists()) }
    }

    /// The cluster of this directory: that of its authority, unless its certificates are [named
    /// differently](Self::named_by).
    ///
    /// # Errors
    /// [`PkiError::NoAuthority`], or a file is damaged.
    pub fn cluster(&self) -> Result<ClusterName, PkiError> {
        let authorities = self.authorities()?;
        match (self.naming.cluster(), authorities.first()) {
            (Some(cluster), _) => Ok(cluster.clone()),
            (None, Some(authority)) => cluster_of_authority(authority)
                .map_err(|source| PkiError::unusable(&self.authority_path("crt"), &source)),
            (None, None) => Err(PkiError::NoAuthority { dir: self.dir.clone() }),
        }
    }

    /// Creates the key, certificate and secret of a node or client. An existing key is kept and gets a new certificate,
    /// with the lifetime of the previous one, or a year. If another process does the same at this moment, both end up
    /// with one key.
    ///
    /// # Errors
    /// There is no authority or no authority key, or a file cannot be read or written.
    pub fn issue(&self, holder: impl Into<Role>, unix_s: u64) -> Result<(), PkiError> {
        let holder = holder.into();
        let lifetime = self.lifetime_of(&holder);
        self.issue_for(holder, unix_s, lifetime.unwrap_or(NODE_LIFETIME))
    }

    /// Like [`issue`](Self::issue), with the given lifetime.
    ///
    /// # Errors
    /// The same as those of `issue`.
    pub fn issue_for(&self, holder: impl Into<Role>, unix_s: u64, lifetime: Duration) -> Result<(), PkiError> {
        let holder = holder.into();
        check_name(&holder)?;
        self.issue_by(&self.authority(&holder)?, &holder, Validity::lasting(unix_s, lifetime))
    }

    /// Issues files from a token, for a client or for a node that is not to have it. `ca.crt` is replaced by the
    /// authorities of all the tokens; nothing in the directory reveals a token.
    ///
    /// # Errors
    /// [`PkiError::AuthorityExists`] if the directory has an authority that is not a token's, or it cannot be written.
    pub fn issue_from_token(&self, tokens: &Tokens, holder: &Identity, validity: Validity) -> Result<(), PkiError> {
        check_name(&holder.role)?;
        match self.authorities() {
            Err(PkiError::NoAuthority { .. }) => fs::create_dir_all(&self.dir).map_err(|e| file_error(&self.dir, e))?,
            Ok(all) if all.iter().all(|authority| TokenName::of_authority(authority).is_some()) => {}
            Ok(_) => return Err(PkiError::AuthorityExists { dir: self.dir.clone() }),
            Err(error) => return Err(error),
        }
        let authorities = tokens.authorities(&holder.cluster)?;
        let trusted: String = authorities.iter().map(|authority| pem_of(authority.certificate())).collect();
        place(&self.authority_path("crt"), trusted.as_bytes(), Access::Everybody)?;
        self.issue_by(&authorities[0], &holder.role, validity)
    }

    fn issue_by(&self, authority: &Authority, holder: &Role, validity: Validity) -> Result<(), PkiError> {
        let path = |extension| self.path(holder, extension);
        if matches!(holder, Role::Client(_)) {
            let clients = self.dir.join(CLIENTS);
            fs::create_dir_all(&clients).map_err(|e| file_error(&clients, e))?;
        }
        remove_abandoned(&self.dir);
        let key = self.key_at(&path("key"))?;
        let identity = Identity { cluster: authority.cluster().clone(), role: holder.clone() };
        let certificate = authority.sign(&identity, &key, validity)?;
        place(&path("crt"), pem_of(&certificate).as_bytes(), Access::Everybody)?;
        NodeSecret::kept_in(&path("secret")).map(drop)
    }

    /// The authority that signs in this directory.
    fn authority(&self, for_whom: &Role) -> Result<Authority, PkiError> {
        let certificates = self.authorities()?;
        let path = self.authority_path("key");
        let key = match key_in(&path) {
            Err(error) if error.is_not_found() => {
                let (Role::Node(name) | Role::Client(name)) = for_whom;
                return Err(PkiError::CannotIssue { dir: self.dir.clone(), name: name.clone() });
            }
            other => other?,
        };
        Authority::from_key(&certificates, key)
    }

    /// Loads credentials. If the authority's key is available, issues missing files, and renews a certificate that has
    /// less than a third of its lifetime left or that no peer would accept. If the renewal fails, the existing
    /// certificate is used.
    ///
    /// # Errors
    /// There is no authority or no way to issue what is missing, a file is damaged or belongs to another identity, or
    /// peers would refuse the certificate for a reason other than its validity period.
    pub fn load_or_issue(&self, holder: impl Into<Role>, unix_s: u64) -> Result<Credentials, PkiError> {
        let (credentials, obstacle) = self.load_or_try_to_issue(&holder.into(), unix_s)?;
        if let Some(error) = obstacle.map(|error| crate::fault::display_chain(&error)) {
            tracing::warn!(%error, "cannot issue a new certificate: using the existing one");
        }
        Ok(credentials)
    }

    /// Like `load_or_issue`; also returns why a new certificate could not be issued, if so.
    pub(super) fn load_or_try_to_issue(
        &self,
        holder: &Role,
        unix_s: u64,
    ) -> Result<(Credentials, Option<PkiError>), PkiError> {
        check_name(holder)?;
        self.authorities()?;
        let is_complete = ["crt", "key"].iter().all(|extension| self.path(holder, extension).exists());
        let wants_another = self.authority_path("key").exists() && !self.is_fresh(holder, unix_s);
        let issued = if !is_complete || wants_another { self.issue(holder.clone(), unix_s) } else { Ok(()) };
        let obstacle = match issued {
            Err(error) if !is_complete => return Err(error),
            other => other.err(),
        };
        let credentials = self.load(holder.clone())?.checked_but_for_time(unix_s);
        Ok((credentials.map_err(|e| PkiError::unusable(&self.path(holder, "crt"), &e))?, obstacle))
    }

    /// Whether no new certificate is needed. A certificate for another identity is not replaced.
    fn is_fresh(&self, holder: &Role, unix_s: u64) -> bool {
        match self.credentials(holder) {
            Ok(credentials) => credentials.check(unix_s).is_ok() && !credentials.validity().is_late(unix_s),
            Err(error) => matches!(error, PkiError::OtherIdentity { .. }),
        }
    }

    /// The lifetime with which the existing certificate was issued.
    fn lifetime_of(&self, holder: &Role) -> Option<Duration> {
        let chain = encoded::certificates(&read(&self.path(holder, "crt")).ok()?).ok()?;
        Some(CertificateFacts::of(chain.first()?).ok()?.validity.lifetime())
    }

    /// The path of a certificate, whether or not it exists.
    #[must_use]
    pub fn certificate_path(&self, holder: impl Into<Role>) -> PathBuf {
        self.path(&holder.into(), "crt")
    }

    /// Checks that [`load_or_issue`](Self::load_or_issue) would return credentials that are valid at `unix_s`, assuming
    /// that the directory is writable. Writes nothing.
    ///
    /// # Errors
    /// The files cannot be used, and new ones cannot be issued here.
    pub fn check_or_issuable(&self, holder: impl Into<Role>, unix_s: u64) -> Result<(), PkiError> {
        let holder = holder.into();
        check_name(&holder)?;
        let existing = |extension| Some(self.path(&holder, extension)).filter(|path| path.exists());
        existing("secret").map(|path| NodeSecret::kept_in(&path)).transpose()?;
        let issuable = self.authority(&holder).and_then(|_| existing("key").map(|path| self.key_at(&path)).transpose());
        let is_complete = existing("crt").and(existing("key")).is_some();
        if is_complete && (issuable.is_err() || self.is_fresh(&holder, unix_s)) {
            return self.check(holder, unix_s);
        }
        issuable.map(drop)
    }

    /// Checks that credentials can be used at `unix_s`. Writes nothing.
    ///
    /// # Errors
    /// The same as those of [`load`](Self::load), or why no peer would accept the credentials.
    pub fn check(&self, holder: impl Into<Role>, unix_s: u64) -> Result<(), PkiError> {
        let holder = holder.into();
        let checked = self.credentials(&holder)?.check(unix_s);
        checked.map_err(|e| PkiError::unusable(&self.path(&holder, "crt"), &e))
    }

    /// Loads credentials as they are. Writes nothing, except that a missing node secret is created if the directory is
    /// writable.
    ///
    /// # Errors
    /// There is no authority, or files are missing, damaged or belong to another identity.
    pub fn load(&self, holder: impl Into<Role>) -> Result<Credentials, PkiError> {
        let holder = holder.into();
        let credentials = self.credentials(&holder)?;
        Ok(credentials.with_secret(NodeSecret::kept_in_or_new(&self.path(&holder, "secret"))?))
    }

    fn credentials(&self, holder: &Role) -> Result<Credentials, PkiError> {
        check_name(holder)?;
        let wanted = Identity { cluster: self.cluster()?, role: holder.clone() };
        let [certificate_path, key_path] = ["crt", "key"].map(|extension| self.path(holder, extension));
        let unusable = |path: &Path| {
            let path = path.to_owned();
            move |e: encoded::EncodingError| PkiError::unusable(&path, &e)
        };
        let chain = encoded::certificates(&read(&certificate_path)?).map_err(unusable(&certificate_path))?;
        let key = encoded::private_key(&read(&key_path)?).map_err(unusable(&key_path))?;
        let credentials = Credentials::from_der(chain, key, self.authorities()?, self.naming.clone());
        let credentials = credentials.map_err(|e| match e {
            CredentialsError::Identity { .. } | CredentialsError::Refused { .. } => {
                PkiError::unusable(&certificate_path, &e)
            }
            CredentialsError::NoAuthority => PkiError::unusable(&self.authority_path("crt"), &e),
            _ => PkiError::unusable(&key_path, &e),
        })?;
        if *credentials.identity() != wanted {
            let (found, wanted) = (Box::new(credentials.identity().clone()), Box::new(wanted));
            return Err(PkiError::OtherIdentity { path: certificate_path, found, wanted });
        }
        Ok(credentials)
    }

    fn path(&self, holder: &Role, extension: &str) -> PathBuf {
        match holder {
            Role::Node(name) => self.dir.join(format!("{name}.{extension}")),
            Role::Client(name) => self.dir.join(CLIENTS).join(format!("{name}.{extension}")),
        }
    }

    fn authority_path(&self, extension: &str) -> PathBuf {
        self.dir.join(format!("{RESERVED}.{extension}"))
    }

    /// All certificates in the file: while an authority is being replaced, the new one follows the old one.
    fn authorities(&self) -> Result<Vec<CertificateDer<'static>>, PkiError> {
        let path = self.authority_path("crt");
        match read(&path) {
            Err(error) if error.is_not_found() => Err(PkiError::NoAuthority { dir: self.dir.clone() }),
            other => encoded::certificates(&other?).map_err(|e| PkiError::unusable(&path, &e)),
        }
    }

    /// The key in a file, created if there is none.
    fn key_at(&self, path: &Path) -> Result<KeyPair, PkiError> {
        if !path.exists() {
            let fresh = KeyPair::generate_for(&PKCS_ED25519).map_err(PkiError::issue)?;
            place_new(path, fresh.serialize_pem().as_bytes(), Access::Owner)?;
        }
        key_in(path)
    }
}

fn key_in(path: &Path) -> Result<KeyPair, PkiError> {
    let key = encoded::private_key(&read(path)?).map_err(|e| PkiError::unusable(path, &e))?;
    KeyPair::try_from(&key).map_err(|e| PkiError::unusable(path, &e))
}

/// Compares without case, as some file systems do.
fn check_name(holder: &Role) -> Result<(), PkiError> {
    match holder {
        Role::Node(name) if name.as_str().eq_ignore_ascii_case(RESERVED) => Err(PkiError::ReservedName),
        _ => Ok(()),
    }
}

impl From<&NodeId> for Role {
    fn from(name: &NodeId) -> Self {
        Self::Node(name.clone())
    }
}

fn pem_of(certificate: &CertificateDer<'_>) -> String {
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", certificate.to_vec()), lines)
}

#[cfg(test)]
mod tests;
