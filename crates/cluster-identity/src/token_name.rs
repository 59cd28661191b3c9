//! The name that the authority of a token has in certificates, so that a wrong token can be reported as that.

use std::fmt;

use cluster_types::ClusterName;
use rustls::pki_types::CertificateDer;

use super::Identity;
use super::facts::CertificateFacts;
use crate::authority::cluster_of_authority;

/// How the refusal of a token begins. The peer reads it, too.
pub const TOKEN_SHOWN: &str = "shown: token ";

/// The organizational unit of the certificates that a holder of a token issues to itself, and of no others.
pub(super) const HOLDER_UNIT: &str = "token holder";

/// Whether a verified chain shows that its subject has the token itself.
pub(super) fn is_of_holder(chain: &[CertificateDer<'_>]) -> bool {
    // Without intermediates, the issuer is a trusted authority, and not just named like one.
    let [leaf] = chain else { return false };
    CertificateFacts::of(leaf).is_ok_and(|facts| {
        fingerprint_in(&facts.issuer).is_some() && facts.subject.starts_with(&format!("OU={HOLDER_UNIT},"))
    })
}

/// The common name of the authority of the token with this fingerprint.
pub(super) fn common_name(fingerprint: &str) -> String {
    format!("token {fingerprint}")
}

/// A token by its fingerprint, and the cluster that it is used for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TokenName {
    pub(super) fingerprint: String,
    cluster: ClusterName,
}

impl TokenName {
    /// `None` if this is not the authority of a token.
    pub(super) fn of_authority(certificate: &CertificateDer<'_>) -> Option<Self> {
        let fingerprint = fingerprint_in(&CertificateFacts::of(certificate).ok()?.subject)?;
        Some(Self { fingerprint, cluster: cluster_of_authority(certificate).ok()? })
    }

    /// The token that a certificate claims to come from.
    fn of_issuer(certificate: &CertificateDer<'_>) -> Option<Self> {
        let fingerprint = fingerprint_in(&CertificateFacts::of(certificate).ok()?.issuer)?;
        Some(Self { fingerprint, cluster: Identity::of_certificate(certificate).ok()?.cluster })
    }
}

impl fmt::Display for TokenName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of cluster {}", self.fingerprint, self.cluster)
    }
}

/// A stranger chooses the name, so nothing but eight digits is taken from it.
fn fingerprint_in(name: &str) -> Option<String> {
    let digits = name.strip_prefix("CN=")?.strip_prefix(&common_name(""))?;
    (digits.len() == 8 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| digits.to_owned())
}

/// Why a certificate was refused, if it comes from a token that none of the authorities belongs to.
pub(super) fn wrong_token(leaf: &CertificateDer<'_>, authorities: &[CertificateDer<'_>]) -> Option<String> {
    let shown = TokenName::of_issuer(leaf)?;
    let accepted: Vec<TokenName> = authorities.iter().filter_map(TokenName::of_authority).collect();
    let names: Vec<String> = accepted.iter().map(|name| format!("token {name}")).collect();
    let names = if names.is_empty() { "no token".to_owned() } else { names.join(", ") };
    (!accepted.contains(&shown)).then(|| format!("{TOKEN_SHOWN}{shown}; accepted: {names}"))
}
