//! Credentials that a process issues to itself, in memory, from the authority of a token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::internal::sync::Mutex;
use cluster_types::{ClusterName, NodeId};
use rustls::pki_types::CertificateDer;

use super::{CredentialsSource, apart};
use crate::facts::CertificateFacts;
use crate::files::{read, read_text};
use crate::revocation::{Reading, RevocationFile};
use crate::token_name::HOLDER_UNIT;
use crate::{
    Credentials, CredentialsError, Identity, Naming, PkiError, Revocations, Role, TokenError, Tokens, Validity, encoded,
};

/// A certificate is valid from a day ago, and renewed with a third of this left: so clocks may be a day apart.
const LIFETIME_DAYS: u32 = 3;

/// The cluster's name, unless one is given.
const CLUSTER: &str = "default";

/// Issues and renews the certificate of one process from a [`Token`](crate::Token). Unless told otherwise, the holder
/// is a node with the host's name, in the cluster `default`.
///
/// ```
/// use cluster_identity::CredentialsSource;
/// use cluster_identity::{Role, Token, TokenSource};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let source = TokenSource::new(Token::generate()?).cluster("prod".parse()?).holder(Role::Node("db-1".parse()?));
/// let credentials = source.credentials(std::time::UNIX_EPOCH.elapsed()?.as_secs()).await?;
/// assert_eq!(credentials.identity().uri(), "cluster://prod/db-1");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TokenSource {
    origin: Origin,
    naming: Naming,
    holder: Option<Role>,
    authorities: Option<PathBuf>,
    beside: Option<Arc<dyn CredentialsSource>>,
    revocations: Vec<RevocationFile>,
    /// The credentials that were issued last. Locked to copy or replace them.
    issued: Arc<Mutex<Option<Credentials>>>,
}

#[derive(Debug, Clone)]
enum Origin {
    Given(Tokens),
    File(PathBuf),
}

impl TokenSource {
    /// The variable with the tokens.
    pub const VARIABLE: &str = "CLUSTER_TOKEN";
    /// The variable with the path of their file.
    pub const FILE_VARIABLE: &str = "CLUSTER_TOKEN_FILE";

    /// From tokens that never change.
    pub fn new(tokens: impl Into<Tokens>) -> Self {
        Self::of(Origin::Given(tokens.into()))
    }

    /// From the [`Tokens`] in a file. It is read again and again, so they can be rotated while the process runs.
    pub fn from_file(path: impl Into<PathBuf>) -> Self {
        Self::of(Origin::File(path.into()))
    }

    /// From the file that `CLUSTER_TOKEN_FILE` names, or else from `CLUSTER_TOKEN`.
    ///
    /// # Errors
    /// Neither is set, or the second holds no valid tokens.
    pub fn from_env() -> Result<Self, PkiError> {
        if let Some(path) = std::env::var_os(Self::FILE_VARIABLE).filter(|path| !path.is_empty()) {
            return Ok(Self::from_file(path));
        }
        let tokens = std::env::var_os(Self::VARIABLE).unwrap_or_default().to_string_lossy().parse::<Tokens>();
        let wrong = |e: TokenError| PkiError::Environment { what: Self::VARIABLE.into(), reason: e.to_string() };
        tokens.map(Self::new).map_err(wrong)
    }

    fn of(origin: Origin) -> Self {
        let (naming, revocations, issued) = (Naming::uris(), Vec::new(), Arc::default());
        Self { origin, naming, holder: None, authorities: None, beside: None, revocations, issued }
    }

    /// The cluster's name. One token gives unrelated authorities for two names.
    #[must_use]
    pub fn cluster(self, cluster: ClusterName) -> Self {
        self.named_by(Naming::of(cluster))
    }

    /// The cluster's name, and how the certificates of [other authorities](Self::trusting) name their holders. Its
    /// patterns must include `cluster://CLUSTER/*`.
    #[must_use]
    pub fn named_by(self, naming: Naming) -> Self {
        Self { naming, ..self }
    }

    /// The node or client that the certificate is for.
    #[must_use]
    pub fn holder(self, holder: impl Into<Role>) -> Self {
        Self { holder: Some(holder.into()), ..self }
    }

    /// Also trusts the authorities in this file: the first step from a token to them.
    #[must_use]
    pub fn trusting(self, authorities: impl Into<PathBuf>) -> Self {
        Self { authorities: Some(authorities.into()), ..self }
    }

    /// Presents the credentials of another source, and only accepts those of the tokens: the second step.
    #[must_use]
    pub fn beside(self, source: Arc<dyn CredentialsSource>) -> Self {
        Self { beside: Some(source), ..self }
    }

    /// As [`CredentialFiles::with_revoked`](super::CredentialFiles::with_revoked). It does not keep out a holder of the
    /// token, who can take another name.
    #[must_use]
    pub fn with_revoked(mut self, revoked: impl Into<PathBuf>) -> Self {
        self.revocations.push(RevocationFile::of_entries(revoked.into()));
        self
    }

    /// As [`CredentialFiles::with_revocation_list`](super::CredentialFiles::with_revocation_list).
    #[must_use]
    pub fn with_revocation_list(mut self, list: impl Into<PathBuf>) -> Self {
        self.revocations.push(RevocationFile::of_lists(list.into()));
        self
    }

    /// Reads the tokens now, on this thread.
    ///
    /// # Errors
    /// Their file cannot be read, or holds something else.
    pub fn tokens(&self) -> Result<Tokens, PkiError> {
        match &self.origin {
            Origin::Given(tokens) => Ok(tokens.clone()),
            Origin::File(path) => read_text(path)?.parse().map_err(|e: TokenError| PkiError::unusable(path, &e)),
        }
    }

    /// The identity that certificates are issued for.
    ///
    /// # Errors
    /// No holder is set, and the host's name is not a valid name.
    pub fn identity(&self) -> Result<Identity, PkiError> {
        let cluster = self.naming.cluster().cloned().map_or_else(|| ClusterName::new(CLUSTER), Ok)?;
        Ok(Identity { cluster, role: self.holder.clone().map_or_else(|| host_name().map(Role::Node), Ok)? })
    }

    /// Checks that credentials can be issued at `unix_s`, and returns the revocations. Reads on this thread, and does
    /// not ask the source [beside](Self::beside) it.
    ///
    /// # Errors
    /// A file cannot be read or does not contain what it should, or there is no valid name.
    pub fn check(&self, unix_s: u64) -> Result<Revocations, PkiError> {
        let (credentials, revoked) = (self.issue(unix_s)?, self.reading().whole()?);
        revoked.check(&credentials).map(|()| revoked)
    }

    /// The credentials that were issued last, unless they are due for renewal or the authorities have changed.
    fn issue(&self, unix_s: u64) -> Result<Credentials, PkiError> {
        let last = self.issued.lock().clone();
        // A node keeps its name if the host gets another.
        let kept = last.as_ref().filter(|_| self.holder.is_none()).map(|last| last.identity().role.clone());
        let identity = Self { holder: kept.or_else(|| self.holder.clone()), ..self.clone() }.identity()?;
        let tokens = self.tokens()?;
        let own = tokens.authorities(&identity.cluster)?;
        let mut trusted: Vec<_> = own.iter().map(|authority| authority.certificate().clone()).collect();
        trusted.extend(self.authorities.as_deref().map(authorities_in).transpose()?.into_iter().flatten());
        let is_fresh = |validity: Validity| validity.contains(unix_s) && !validity.is_late(unix_s);
        let is_good = |last: &Credentials| *last.identity() == identity && last.authorities() == trusted;
        if let Some(last) = last.filter(|last| is_good(last) && is_fresh(last.validity())) {
            return Ok(last);
        }
        let validity = Validity::days(unix_s, LIFETIME_DAYS);
        let issued = own[0].issue_named(&identity, Some(HOLDER_UNIT), validity, self.naming.clone())?;
        let issued = trusted.into_iter().skip(1).fold(issued, Credentials::trusting);
        let issued = issued.with_secret(tokens.first().secret_of(&identity));
        *self.issued.lock() = Some(issued.clone());
        Ok(issued)
    }

    fn reading(&self) -> Reading {
        self.revocations.iter().map(RevocationFile::read).collect()
    }
}

#[async_trait]
impl CredentialsSource for TokenSource {
    async fn credentials(&self, unix_s: u64) -> Result<Credentials, PkiError> {
        let source = self.clone();
        let Some(other) = &self.beside else { return apart(move || source.issue(unix_s)).await };
        let credentials = other.credentials(unix_s).await?;
        let authorities = apart(move || source.tokens()).await?.authorities(credentials.cluster())?;
        Ok(authorities.iter().map(|authority| authority.certificate().clone()).fold(credentials, Credentials::trusting))
    }

    async fn revocations(&self) -> Result<Revocations, PkiError> {
        let source = self.clone();
        let own = apart(move || source.reading().whole_or_part()).await?;
        match &self.beside {
            Some(other) => Ok(other.revocations().await?.and(own)),
            None => Ok(own),
        }
    }
}

fn host_name() -> Result<NodeId, PkiError> {
    #[cfg(unix)]
    let name = Ok(rustix::system::uname().nodename().to_owned());
    #[cfg(not(unix))]
    let name = hostname::get().map_err(|e| e.to_string());
    name.and_then(|name| NodeId::new(&name.to_string_lossy()).map_err(|e| e.to_string())).map_err(|reason| {
        PkiError::Environment { what: "the host's name".into(), reason: format!("{reason}; give the node a name") }
    })
}

/// The file may also hold certificates that are not an authority's: trusting one would let its holder sign.
fn authorities_in(path: &Path) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let mut all = encoded::certificates(&read(path)?).map_err(|e| PkiError::unusable(path, &e))?;
    all.retain(|certificate| CertificateFacts::of(certificate).is_ok_and(|facts| facts.is_authority));
    if all.is_empty() { Err(PkiError::unusable(path, &CredentialsError::NoAuthority)) } else { Ok(all) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Token;
    use crate::credentials::CredentialsInternals;
    use crate::secret::NodeSecretInternals;

    const NOW: u64 = 1_795_000_000;
    const DAY_S: u64 = 86_400;

    #[test]
    fn a_certificate_is_renewed_a_day_before_its_end_and_after_the_clock_was_set_back() {
        let source = TokenSource::new(Token::generate().unwrap()).holder(Role::Node("a".parse().unwrap()));
        let first = source.issue(NOW).unwrap();
        assert!(first.check(NOW - DAY_S).is_ok() && first.check(NOW + 3 * DAY_S + 1).is_err());
        assert!(source.issue(NOW + 2 * DAY_S).unwrap().is_same_as(&first));
        for now in [NOW + 2 * DAY_S + 1, NOW] {
            let next = source.issue(now).unwrap();
            assert_eq!((next.valid_until(now), next.authorities()), (Some(now + 3 * DAY_S), first.authorities()));
        }
    }

    #[test]
    fn a_node_has_the_same_secret_after_a_restart_and_another_than_other_nodes() {
        let token = Token::generate().unwrap();
        let secret = |name: &str| {
            let source = TokenSource::new(token.clone()).holder(Role::Node(name.parse().unwrap()));
            source.issue(NOW).unwrap().secret().derive("test")
        };
        assert_eq!(secret("a"), secret("a"));
        assert_ne!(secret("a"), secret("b"));
    }
}
