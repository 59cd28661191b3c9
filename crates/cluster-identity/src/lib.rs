//! Who a node is: tokens, certificates and revocations.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Names in certificates
//!
//! A node's identity is its certificate: one of its subject alternative names tells the cluster and the node.
//! Certificates made by this project's own tools hold a URI. `cluster://<cluster>/<node>` is a member.
//! `cluster://<cluster>/client/<name>` may open links, but never appears in membership. `cluster://<cluster>` is in the
//! authority's own certificate, so that a directory with an authority tells which cluster it is for. For certificates
//! of other authorities there is [`Naming`].
//!
//! ## Entry points
//!
//! - [`Credentials`] are a node's certificate, its key and the authorities that it trusts. They prove an [`Identity`].
//! - They come from a shared [`Token`], an [`Authority`] in memory, or a [`Pki`] directory.
//! - A [`CredentialsSource`] supplies renewed ones, and [`Revocations`] lists who is no longer admitted.

mod armour;
mod authority;
mod chains;
mod credentials;
mod crypto;
mod encoded;
mod error;
mod expiry;
mod facts;
mod fault;
mod files;
mod fuzzing;
mod input;
#[doc(hidden)]
pub mod internal;
mod naming;
mod pki;
mod reload;
mod revocation;
mod secret;
mod signature_cache;
mod signed;
mod source;
mod standing;
mod statements;
mod token;
mod token_name;
mod trust;
mod validity;
mod verify;
mod words;

use std::fmt;

use cluster_types::{ClusterName, IdError, NodeId};
use rustls::pki_types::CertificateDer;

pub use authority::Authority;
pub use credentials::Credentials;
pub use crypto::default_provider;
pub use encoded::EncodingError;
pub use error::PkiError;
pub use facts::CertificateFacts;
pub use fault::CredentialsError;
pub use naming::{Naming, NamingError};
pub use pki::{CertificateReport, Pki};
pub use reload::ReloadError;
pub use revocation::{Fingerprint, Revocations, RevocationsError};
pub use secret::NodeSecret;
#[cfg(feature = "mock")]
pub use source::MockCredentialsSource;
pub use source::{CredentialFiles, CredentialsSource, TokenSource};
pub use standing::CertificateStanding;
pub use token::{Token, TokenError, Tokens};
pub use validity::Validity;

/// The holder's role according to its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Role {
    /// A member of the cluster.
    Node(NodeId),
    /// A client, which may open links to members but is not one.
    Client(NodeId),
}

/// The holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster the certificate is for.
    pub cluster: ClusterName,
    /// The holder's role in it.
    pub role: Role,
}

impl Identity {
    /// A member's identity.
    #[must_use]
    pub const fn node(cluster: ClusterName, node: NodeId) -> Self {
        Self { cluster, role: Role::Node(node) }
    }

    /// The URI as it is written in the certificate.
    #[must_use]
    pub fn uri(&self) -> String {
        match &self.role {
            Role::Node(node) => format!("{SCHEME}{}/{node}", self.cluster),
            Role::Client(name) => format!("{SCHEME}{}/{CLIENT}/{name}", self.cluster),
        }
    }

    /// Parses a URI.
    ///
    /// # Errors
    /// The scheme is wrong, a part is missing, or a name contains a character that is not allowed.
    pub fn parse_uri(uri: &str) -> Result<Self, IdentityError> {
        let malformed = |why: &'static str| IdentityError::Malformed { uri: uri.to_owned(), why };
        let path = uri.strip_prefix(SCHEME).ok_or(malformed("it does not begin with cluster://"))?;
        let name = |text: &str| NodeId::new(text).map_err(|e| IdentityError::Name { uri: uri.to_owned(), source: e });
        let cluster =
            |text: &str| ClusterName::new(text).map_err(|e| IdentityError::Name { uri: uri.to_owned(), source: e });
        match *path.split('/').collect::<Vec<_>>() {
            [c, node] => Ok(Self { cluster: cluster(c)?, role: Role::Node(name(node)?) }),
            [c, CLIENT, client] => Ok(Self { cluster: cluster(c)?, role: Role::Client(name(client)?) }),
            _ => Err(malformed("it must be cluster://CLUSTER/NODE or cluster://CLUSTER/client/NAME")),
        }
    }

    /// Reads the identity from a certificate's URI.
    ///
    /// # Errors
    /// The certificate has no URI, several, or one that is not an identity.
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let uris = uris_of(certificate)?;
        match uris.as_slice() {
            [] => Err(IdentityError::Absent),
            [one] => Self::parse_uri(one),
            several => Err(IdentityError::Several { count: several.len() }),
        }
    }

    /// The node's name, if this is a member.
    #[must_use]
    pub const fn as_node(&self) -> Option<&NodeId> {
        match &self.role {
            Role::Node(node) => Some(node),
            Role::Client(_) => None,
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.uri())
    }
}

const SCHEME: &str = "cluster://";
const CLIENT: &str = "client";

fn uris_of(certificate: &CertificateDer<'_>) -> Result<Vec<String>, IdentityError> {
    let parsed = webpki::EndEntityCert::try_from(certificate)
        .map_err(|e| IdentityError::Unreadable { reason: e.to_string() })?;
    Ok(parsed.valid_uri_names().map(str::to_owned).collect())
}

/// Why a certificate carries no usable identity.
///
/// ```
/// use cluster_identity::{Identity, IdentityError};
///
/// let error = Identity::parse_uri("https://demo/db-1").unwrap_err();
/// assert!(matches!(error, IdentityError::Malformed { why: "it does not begin with cluster://", .. }));
/// assert!(matches!(Identity::parse_uri("cluster://demo/db 1"), Err(IdentityError::Name { .. })));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The bytes are not an X.509 certificate.
    #[error("the certificate cannot be read: {reason}")]
    Unreadable {
        /// The parser's error message.
        reason: String,
    },
    /// There is no URI in the subject alternative names.
    #[error("the certificate carries no cluster:// URI, so it has no cluster identity")]
    Absent,
    /// There is more than one URI.
    #[error("the certificate carries {count} URIs, exactly one is allowed")]
    Several {
        /// Number of URIs.
        count: usize,
    },
    /// The URI does not have the required form.
    #[error("{uri:?} is not an identity: {why}")]
    Malformed {
        /// The URI.
        uri: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A part of the URI is not a valid name.
    #[error("{uri:?} is not an identity")]
    Name {
        /// The URI.
        uri: String,
        /// What is wrong with the name.
        source: IdError,
    },
    /// A client answered where a member was dialled.
    #[error("{found} is a client's identity, and only members answer")]
    NotAMember {
        /// The client's identity.
        found: String,
    },
    /// None of the certificate's names matches the patterns for members.
    #[error("the certificate holds {names}, and members are named by {patterns}")]
    NoPattern {
        /// The certificate's names.
        names: String,
        /// The patterns.
        patterns: String,
    },
    /// The certificate holds the names of several members.
    #[error("the certificate holds the names of more than one member: {names}")]
    Ambiguous {
        /// The certificate's names.
        names: String,
    },
    /// The application's rule rejects the certificate.
    #[error("the certificate names no member: {reason}")]
    Rejected {
        /// The rule's reason.
        reason: String,
    },
    /// The certificate is for another cluster.
    #[error("the certificate is for cluster {theirs}, this is cluster {ours}")]
    OtherCluster {
        /// This side's cluster.
        ours: ClusterName,
        /// The certificate's cluster.
        theirs: ClusterName,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_round_trip() {
        for uri in ["cluster://prod/db-1", "cluster://prod/client/loader"] {
            assert_eq!(Identity::parse_uri(uri).unwrap().uri(), uri);
        }
        let client = Identity::parse_uri("cluster://prod/client/loader").unwrap();
        assert_eq!(client.as_node(), None, "a client is no member");
    }

    #[test]
    fn other_uris_are_refused_with_a_reason() {
        let reason = |uri| Identity::parse_uri(uri).unwrap_err().to_string();
        assert!(reason("https://prod/db-1").contains("does not begin with cluster://"));
        assert!(reason("cluster://prod").contains("must be cluster://CLUSTER/NODE"));
        assert!(reason("cluster://prod/a/b").contains("must be cluster://CLUSTER/NODE"));
        assert!(reason("cluster:///db-1").contains("is not an identity"));
        assert!(reason("cluster://prod/d b").contains("is not an identity"));
    }
}
