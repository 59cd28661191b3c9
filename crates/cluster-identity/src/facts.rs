//! The contents of a certificate: for people, for rules that derive a name from it, and to know when it expires.

use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};
use x509_cert::time::Time;

use super::{IdentityError, Validity};

/// The contents of a certificate. Reading them verifies nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateFacts {
    /// The subject, as `CN=...,O=...` (RFC 4514).
    pub subject: String,
    /// The issuer, in the same form.
    pub issuer: String,
    /// The serial number, in hexadecimal digits.
    pub serial: String,
    /// The URIs among its subject alternative names.
    pub uris: Vec<String>,
    /// The DNS names among them.
    pub dns_names: Vec<String>,
    /// When it is valid.
    pub validity: Validity,
    /// Whether it may sign other certificates.
    pub is_authority: bool,
    /// Whether a server may present it, and whether a client may. A member needs both.
    pub usages: (bool, bool),
}

/// Extended key usages (RFC 5280, 4.2.1.12).
const ANY_USAGE: &str = "2.5.29.37.0";
const SERVER: &str = "1.3.6.1.5.5.7.3.1";
const CLIENT: &str = "1.3.6.1.5.5.7.3.2";

impl CertificateFacts {
    /// Reads a certificate.
    ///
    /// # Errors
    /// [`IdentityError::Unreadable`]: the bytes are not an X.509 certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let certificate = Certificate::from_der(certificate).map_err(unreadable)?;
        let body = certificate.tbs_certificate();
        let names =
            body.get_extension::<SubjectAltName>().map_err(unreadable)?.map_or_else(Vec::new, |(_, names)| names.0);
        let uri = |name: &GeneralName| match name {
            GeneralName::UniformResourceIdentifier(uri) => Some(uri.to_string()),
            _ => None,
        };
        let dns = |name: &GeneralName| match name {
            GeneralName::DnsName(name) => Some(name.to_string()),
            _ => None,
        };
        let constraints = body.get_extension::<BasicConstraints>().map_err(unreadable)?;
        let usages = body.get_extension::<ExtendedKeyUsage>().map_err(unreadable)?.map(|(_, usages)| usages.0);
        // A certificate without this extension is valid for every usage.
        let is_for = |usage: &str| {
            usages.as_ref().is_none_or(|all| all.iter().map(ToString::to_string).any(|u| u == usage || u == ANY_USAGE))
        };
        Ok(Self {
            subject: body.subject().to_string(),
            issuer: body.issuer().to_string(),
            serial: hex::encode(body.serial_number().as_bytes()),
            uris: names.iter().filter_map(uri).collect(),
            dns_names: names.iter().filter_map(dns).collect(),
            validity: period(body.validity()),
            is_authority: constraints.is_some_and(|(_, constraints)| constraints.ca),
            usages: (is_for(SERVER), is_for(CLIENT)),
        })
    }
}

/// Reads only the dates. The names cost far more: formatting one searches the table of all object identifiers.
pub(super) fn validity_of(certificate: &CertificateDer<'_>) -> Result<Validity, IdentityError> {
    Ok(period(Certificate::from_der(certificate).map_err(unreadable)?.tbs_certificate().validity()))
}

fn unreadable(error: x509_cert::der::Error) -> IdentityError {
    IdentityError::Unreadable { reason: error.to_string() }
}

fn period(validity: &x509_cert::time::Validity) -> Validity {
    Validity { from_unix_s: unix_s(validity.not_before), until_unix_s: unix_s(validity.not_after) }
}

fn unix_s(time: Time) -> u64 {
    time.to_unix_duration().as_secs()
}

/// Returns `leaf`, followed by those of `others` that may be in its chain, matched by name. Unrelated certificates in
/// the file are not sent to peers, nor are roots, which a peer already has or does not trust.
pub(super) fn build_chain(
    leaf: CertificateDer<'static>,
    others: Vec<CertificateDer<'static>>,
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let mut wanted = vec![CertificateFacts::of(&leaf)?.issuer];
    let read = |other: CertificateDer<'static>| CertificateFacts::of(&other).ok().map(|facts| (facts, other));
    let mut others: Vec<_> = others.into_iter().filter_map(read).collect();
    others.retain(|(facts, _)| facts.issuer != facts.subject);
    let mut chain = vec![leaf];
    while let Some(issuer) = wanted.pop() {
        // A renewed authority has two certificates with the same name.
        let (next, rest) = others.into_iter().partition::<Vec<_>, _>(|(facts, _)| facts.subject == issuer);
        others = rest;
        for (facts, certificate) in next {
            wanted.push(facts.issuer);
            chain.push(certificate);
        }
    }
    Ok(chain)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ED25519};
    use time::OffsetDateTime;

    use super::*;

    const NOW: u64 = 1_795_000_000;

    fn params(name: &str, [from, until]: [u64; 2]) -> CertificateParams {
        let date = |unix_s: u64| OffsetDateTime::from_unix_timestamp(unix_s.try_into().unwrap()).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (date(from), date(until));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    /// The file holds the old and the new certificate of a renewed intermediate authority, the root, and an unrelated
    /// certificate.
    #[test]
    fn only_what_may_be_on_the_way_up_is_shown() {
        let key = || KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let (root, between) = (key(), key());
        let root_der = params("root", [0, NOW * 2]).self_signed(&root).unwrap().der().clone();
        let root = Issuer::new(params("root", [0, NOW * 2]), root);
        let signed = |name: &str, key: &KeyPair| params(name, [0, NOW]).signed_by(key, &root).unwrap().der().clone();
        let [former, renewed, stray] =
            [signed("between", &between), signed("between", &between), signed("stray", &key())];
        let between = Issuer::new(params("between", [0, NOW]), between);
        let leaf = params("leaf", [0, NOW]).signed_by(&key(), &between).unwrap().der().clone();
        let all = vec![root_der, stray, former.clone(), renewed.clone()];
        assert_eq!(build_chain(leaf.clone(), all).unwrap(), [leaf.clone(), former, renewed]);
        assert_eq!(build_chain(leaf.clone(), Vec::new()).unwrap(), [leaf]);
    }
}
