//! Explains what is wrong with credentials and what to do about it.

use cluster_types::{Blame, Blamed};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use x509_cert::Certificate;
use x509_cert::der::{DateTime, Decode};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::name::GeneralName;

use super::IdentityError;
use super::encoded::EncodingError;
use super::facts::CertificateFacts;
use super::signed::ALGORITHMS;

/// Why credentials cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// The input contains no readable certificate.
    #[error("the certificate cannot be read")]
    Certificate {
        /// What is wrong.
        source: EncodingError,
    },
    /// The input contains no readable key.
    #[error("the key cannot be read")]
    Key {
        /// What is wrong.
        source: EncodingError,
    },
    /// The input contains no readable certificate of an authority.
    #[error("the authorities' certificates cannot be read")]
    Authorities {
        /// What is wrong.
        source: EncodingError,
    },
    /// The key belongs to another certificate.
    #[error(
        "the key does not match the certificate: they come from two requests, or one of the two files is not renewed yet"
    )]
    OtherKey,
    /// Keys of this kind cannot sign here.
    #[error("the key cannot be used: {reason}; use ECDSA (P-256 or P-384), Ed25519 or RSA of 2048 to 4096 bits")]
    UnusableKey {
        /// The crypto provider's message.
        reason: String,
    },
    /// There are more certificates between the node's own and an authority than peers accept.
    #[error(
        "the chain has {count} certificates above the node's own, but peers accept at most 8: remove the unneeded ones"
    )]
    TooMany {
        /// How many, including the node's own.
        count: usize,
    },
    /// No authority is trusted.
    #[error(
        "none of the certificates that are to be trusted is an authority's (version 3, with basicConstraints CA:TRUE): is it the node's own?"
    )]
    NoAuthority,
    /// The certificate names no member or client.
    #[error("the certificate has no identity in this cluster")]
    Identity {
        /// Why.
        source: IdentityError,
    },
    /// The certificate has expired or is not yet valid, so no peer accepts it now. Everything else may be right.
    #[error("{reason}")]
    NotNow {
        /// When it expired or becomes valid, and what to do.
        reason: String,
    },
    /// No peer would accept the certificate.
    #[error("{reason}")]
    Refused {
        /// Why, and what to do.
        reason: String,
    },
}

impl Blamed for CredentialsError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// An error and all its causes, in one line.
pub fn display_chain(error: &dyn std::error::Error) -> String {
    let mut words = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Errors of other libraries may say their cause themselves.
        if !words.contains(&error.to_string()) {
            words = format!("{words}: {error}");
        }
        cause = error.source();
    }
    words
}

/// A UTC time to the second, in the usual form: `2026-12-18T09:30:00Z`.
pub fn date(unix_s: u64) -> String {
    let time = DateTime::from_unix_duration(std::time::Duration::from_secs(unix_s));
    time.map_or_else(|_| format!("{unix_s} s after 1970"), |time| time.to_string())
}

/// Explains why the key fits none of these certificates. One that cannot be parsed fits no key.
pub(super) fn why_none_fits(certificates: &[CertificateDer<'_>]) -> CredentialsError {
    let reason = match certificates.iter().find_map(|one| webpki::EndEntityCert::try_from(one).err()) {
        None => return CredentialsError::OtherKey,
        Some(webpki::Error::UnsupportedCertVersion) => {
            "the certificate has version 1, which cannot hold a member's name: have it signed with extensions (`-extfile` in openssl)".into()
        }
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "the certificate has a critical extension that is not known here: have it signed without".into()
        }
        Some(other) => format!("the certificate is damaged ({other}): copy it again, or have a new one issued"),
    };
    CredentialsError::Refused { reason }
}

/// Explains a refusal for name constraints of a kind that webpki does not implement: it refuses every name of that kind.
pub(super) fn unsupported_constraints<'a>(
    error: &Error,
    mut authorities: impl Iterator<Item = &'a CertificateDer<'static>>,
) -> Option<CredentialsError> {
    let constrained = |authority: &CertificateDer<'_>| {
        let authority = Certificate::from_der(authority).ok()?;
        let body = authority.tbs_certificate();
        let (_, constraints) = body.get_extension::<NameConstraints>().ok()??;
        let mut names = constraints.permitted_subtrees.into_iter().chain(constraints.excluded_subtrees).flatten();
        let kind = names.find_map(|subtree| match subtree.base {
            GeneralName::UniformResourceIdentifier(_) => Some("URIs"),
            GeneralName::DirectoryName(_) => Some("directory names"),
            _ => None,
        })?;
        Some(format!(
            "{} has name constraints on {kind}, which are not supported: use an authority without them, or one that constrains only DNS names",
            body.subject()
        ))
    };
    let reason = error.to_string().contains("NameConstraint").then(|| authorities.find_map(constrained))??;
    Some(CredentialsError::Refused { reason })
}

/// Explains a chain that is refused at `unix_s`, and what to do about it.
pub(super) fn fault_of_chain(error: &Error, facts: Option<&CertificateFacts>, unix_s: u64) -> CredentialsError {
    let reason = match error {
        Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
            let (end, now) = (date(not_after.as_secs()), date(unix_s));
            let reason = format!(
                "the certificate, or one between it and its authority, expired on {end}, and it is now {now}: renew it, or set the clock"
            );
            return CredentialsError::NotNow { reason };
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => {
            let (beginning, now) = (date(not_before.as_secs()), date(unix_s));
            let reason = format!(
                "the certificate is not valid until {beginning}, and it is now {now}: one of the clocks is wrong, this machine's or the authority's"
            );
            return CredentialsError::NotNow { reason };
        }
        Error::InvalidCertificate(fault) => remedy(fault, facts),
        other => format!("the certificate is refused: {other}"),
    };
    CredentialsError::Refused { reason }
}

fn remedy(fault: &CertificateError, facts: Option<&CertificateFacts>) -> String {
    let issuer = facts.map_or("its issuer", |facts| facts.issuer.as_str());
    match fault {
        CertificateError::UnknownIssuer => format!(
            "no authority that is trusted here has signed the certificate: add {issuer} to the authorities, or, if it is an intermediate one, put its \
             certificate after the node's own"
        ),
        CertificateError::BadSignature => {
            format!(
                "another authority that is also called {issuer} has signed the certificate: one of the two files belongs to another cluster or is out of date"
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            let lacks = match facts.map(|facts| facts.usages) {
                Some((false, true)) => "servers (serverAuth)",
                Some((true, false)) => "clients (clientAuth)",
                _ => "servers and clients (serverAuth, clientAuth)",
            };
            format!(
                "the certificate is not for {lacks}: a member dials and is dialled, so ask for both extended key usages"
            )
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            format!(
                "the signature algorithm of the certificate, or of one above it, is not supported: have it signed with {ALGORITHMS}"
            )
        }
        CertificateError::Other(inner) if inner.to_string().contains("NameConstraint") => {
            format!("{issuer} may not sign for the names in the certificate: they break its name constraints")
        }
        other => format!("the certificate is refused: {other}"),
    }
}
