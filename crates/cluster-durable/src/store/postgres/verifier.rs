//! Checks a server's certificate as far as `sslmode` asks.
//!
//! rustls does the checking. But the recipes in PostgreSQL's own manual make certificates that it refuses: of version 1,
//! marked as an authority, or with the host only in the common name. Such a one passes if an authority in the user's own
//! file has signed it directly, which includes a certificate that is its own authority.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{AnyRef, Decode as _, Encode as _, Reader as _, SliceReader};
use x509_cert::ext::pkix::{BasicConstraints, NameConstraints, SubjectAltName};
use x509_cert::{Certificate, Version};

/// What must be right about the certificate. The handshake's signature is checked in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Nothing,
    /// A trusted authority has issued the certificate, for whichever host.
    Authority,
    /// The authority, and the host's name.
    Name,
}

#[derive(Debug)]
pub(super) struct Verifier {
    check: Check,
    roots: Arc<RootCertStore>,
    /// The authorities in the user's file that may vouch for any name.
    own: Vec<Certificate>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::from_der(der).map_err(|_cause| CertificateError::BadEncoding.into())
}

fn public_key(certificate: &Certificate) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let key = certificate.tbs_certificate().subject_public_key_info().to_der();
    key.map(SubjectPublicKeyInfoDer::from).map_err(|_cause| CertificateError::BadEncoding.into())
}

/// Whether the certificate's key has made the signature. An algorithm that does not fit the key fails.
fn is_signed(
    by: &Certificate,
    algorithms: &[&'static dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(key) = public_key(by) else { return false };
    let Ok(signer) = RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| signer.verify_signature(*algorithm, message, signature).is_ok())
}

fn is_of_an_old_style(certificate: &Certificate) -> bool {
    let is_authority =
        matches!(certificate.tbs_certificate().get_extension::<BasicConstraints>(), Ok(Some((_, found))) if found.ca);
    certificate.tbs_certificate().version() == Version::V1 || is_authority
}

/// As for libpq, the common name counts only in a certificate without other names.
fn has_common_name(certificate: &Certificate, host: &str) -> bool {
    let common = certificate.tbs_certificate().subject().iter().find(|attribute| attribute.oid == COMMON_NAME);
    let name = common.and_then(|attribute| str::from_utf8(attribute.value.value()).ok()).unwrap_or_default();
    let is_host = match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    };
    is_host && matches!(certificate.tbs_certificate().get_extension::<SubjectAltName>(), Ok(None))
}

impl Verifier {
    pub(super) const fn of_system(
        check: Check,
        roots: Arc<RootCertStore>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self { check, roots, own: Vec::new(), algorithms }
    }

    /// Trusts only the user's authorities. Returns `None` if no authority can be read.
    pub(super) fn of_own(
        check: Check,
        authorities: &[CertificateDer<'static>],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let is_unconstrained = |authority: &Certificate| {
            matches!(authority.tbs_certificate().get_extension::<NameConstraints>(), Ok(None))
        };
        let own = authorities.iter().flat_map(parse).filter(is_unconstrained).collect();
        (!roots.is_empty()).then(|| Self { check, roots: Arc::new(roots), own, algorithms })
    }

    /// The certificate, if it is valid now, and one of the user's own authorities has signed it.
    fn issued_directly(&self, der: &CertificateDer<'_>, now: UnixTime) -> Option<Certificate> {
        let certificate = parse(der).ok()?;
        let content = certificate.tbs_certificate();
        let [from, until] =
            [content.validity().not_before, content.validity().not_after].map(|time| time.to_unix_duration().as_secs());
        // Encoding the content again would rewrite some dates.
        let message = SliceReader::new(AnyRef::from_der(der).ok()?.value()).ok()?.tlv_bytes().ok()?;
        let signature = certificate.signature().as_bytes()?;
        let has_signed = |authority: &Certificate| {
            authority.tbs_certificate().subject() == content.issuer()
                && is_signed(authority, self.algorithms.all, message, signature)
        };
        let is_trusted = (from..=until).contains(&now.as_secs()) && self.own.iter().any(has_signed);
        is_trusted.then_some(certificate)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == Check::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let direct = self.issued_directly(leaf, now);
        if !direct.as_ref().is_some_and(is_of_an_old_style) {
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, self.algorithms.all)?;
        }
        if self.check == Check::Name && !direct.is_some_and(|direct| has_common_name(&direct, &name.to_str())) {
            // Only a certificate of version 1 gets here without being readable, and it has no other name.
            let leaf = ParsedCertificate::try_from(leaf).map_err(|_version| CertificateError::NotValidForName)?;
            verify_server_name(&leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // rustls cannot parse a certificate of version 1, so the fall-back, here and for TLS 1.3, uses its bare key.
        rustls::crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms).or_else(|error| {
            let of_scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
            let is_valid = is_signed(&parse(leaf)?, of_scheme.map_or(&[], |(_, all)| all), message, signed.signature());
            if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(error) }
        })
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, leaf, signed, &self.algorithms).or_else(|_version| {
            verify_tls13_signature_with_raw_key(message, &public_key(&parse(leaf)?)?, signed, &self.algorithms)
        })
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    /// Self-signed, of version 1, and valid from 2026 to 2036. Its years have four digits, where RFC 5280 asks for two.
    const WITH_LONG_YEARS: &str = "-----BEGIN CERTIFICATE-----
MIHEMHgCAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmRiMCIYDzIwMjYwMTAxMDAwMDAw
WhgPMjAzNjAxMDEwMDAwMDBaMA0xCzAJBgNVBAMMAmRiMCowBQYDK2VwAyEAe4nh
occVx7zt/gAF9YFIbgT4aKGwvYL2sTQdcwOnXL8wBQYDK2VwA0EAtSYEEyQ+i+cQ
vO3JDnFuROCzO/LXCopOFr3NH/1R8+5nLAEYi/3UIlXtB94QXOZ7p7V3aR/MEztR
K13vQd9jCg==
-----END CERTIFICATE-----";

    #[test]
    fn a_signature_is_checked_over_the_bytes_that_were_signed() {
        let certificate = CertificateDer::from_pem_slice(WITH_LONG_YEARS.as_bytes()).unwrap();
        let algorithms = cluster_manager::pool::identity::default_provider().signature_verification_algorithms;
        let verifier = Verifier::of_own(Check::Name, std::slice::from_ref(&certificate), algorithms).unwrap();
        let in_2027 = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        assert!(verifier.issued_directly(&certificate, in_2027).is_some());

        let mut forged = certificate.to_vec();
        *forged.last_mut().unwrap() ^= 1;
        assert!(verifier.issued_directly(&forged.into(), in_2027).is_none());
    }
}
