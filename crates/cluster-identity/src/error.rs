//! Why keys or certificates could not be made or loaded.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use cluster_types::{Blame, Blamed, NodeId};

use crate::fault::display_chain;
use crate::{CredentialsError, Identity, IdentityError, Revocations};

/// Why keys or certificates could not be made or loaded. Existing files are unchanged.
///
/// ```
/// use cluster_identity::{Pki, PkiError};
/// use cluster_types::NodeId;
///
/// let (now, home) = (std::time::UNIX_EPOCH.elapsed()?.as_secs(), tempfile::tempdir()?);
/// let (pki, node) = (Pki::new(home.path()), NodeId::new("db-1")?);
/// let credentials = match pki.load_or_issue(&node, now) {
/// // The first node of a cluster creates the authority.
///     Err(PkiError::NoAuthority { .. }) => {
///         pki.init("demo".parse()?, now)?;
///         pki.load_or_issue(&node, now)?
///     }
///     other => other?,
/// };
/// assert_eq!(credentials.identity().uri(), "cluster://demo/db-1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PkiError {
    /// The directory contains no authority.
    #[error("{} holds no certificate authority (no ca.crt)", dir.display())]
    NoAuthority {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory already contains an authority, which would be lost.
    #[error("{} already holds a certificate authority: nothing was changed", dir.display())]
    AuthorityExists {
        /// The directory.
        dir: PathBuf,
    },
    /// A certificate is to be issued or renewed, but the authority's key is missing.
    #[error("{name} needs a new certificate, but {} has no ca.key to issue one", dir.display())]
    CannotIssue {
        /// The directory.
        dir: PathBuf,
        /// The node or client.
        name: NodeId,
    },
    /// The node's files would have the names of the authority's files.
    #[error("a node cannot be named {RESERVED}: {RESERVED}.crt and {RESERVED}.key are the authority's files")]
    ReservedName,
    /// A file could not be read or written.
    #[error("{} cannot be used", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A file does not contain what it should.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// A certificate is for another identity.
    #[error("{} is a certificate for {found}, not for {wanted}", path.display())]
    OtherIdentity {
        /// The file.
        path: PathBuf,
        /// The identity that it is for.
        found: Box<Identity>,
        /// The identity that it should be for.
        wanted: Box<Identity>,
    },
    /// A certificate names no identity.
    #[error("the certificate is unusable")]
    Identity {
        /// Why.
        source: IdentityError,
    },
    /// Credentials that were not loaded from a file are unusable.
    #[error("the credentials are unusable")]
    Credentials {
        /// Why.
        #[from]
        source: CredentialsError,
    },
    /// A key or certificate could not be created.
    #[error("no key or certificate could be made: {reason}")]
    Issue {
        /// Why.
        reason: String,
    },
    /// A revocation list that was not loaded from a file cannot be verified.
    #[error("{reason}")]
    RevocationList {
        /// Whose list it is, what is wrong, and what to do.
        reason: String,
    },
    /// Some files of a [source](crate::CredentialsSource) of revocations cannot be used.
    #[error("{}", Vec::from_iter(faults.iter().map(|fault| display_chain(fault))).join("; "))]
    PartlyRead {
        /// What the other files revoke.
        read: Box<Revocations>,
        /// One error for each such file.
        faults: Vec<Self>,
    },
    /// A name is invalid.
    #[error(transparent)]
    Name(#[from] cluster_types::IdError),
    /// The environment does not provide a token, or a name for its holder.
    #[error("{what} cannot be used: {reason}")]
    Environment {
        /// The variable, or the host's name.
        what: String,
        /// What is wrong, and what to do.
        reason: String,
    },
}

/// The stem of the authority's files.
pub(super) const RESERVED: &str = "ca";

impl PkiError {
    pub(crate) fn issue(error: rcgen::Error) -> Self {
        Self::Issue { reason: error.to_string() }
    }

    /// The error for a file that does not contain what it should.
    pub(crate) fn unusable(path: &Path, error: &dyn Error) -> Self {
        Self::Unusable { path: path.to_owned(), reason: display_chain(error) }
    }

    /// Whether the error is a missing file.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::File { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

impl Blamed for PkiError {
    fn blame(&self) -> Blame {
        match self {
            Self::File { .. } | Self::Issue { .. } => Blame::EnvironmentFailed,
            Self::PartlyRead { faults, .. } => faults.first().map_or(Blame::CallerMisused, Blamed::blame),
            _ => Blame::CallerMisused,
        }
    }
}
