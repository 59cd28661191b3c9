//! The certificate authority of a cluster: creates and signs certificates. All keys are Ed25519, because its signatures
//! have a fixed length: packet sizes, and so simulated traces, stay the same from run to run.

use std::time::Duration;

use cluster_types::{ClusterName, NodeId};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, SerialNumber,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use time::OffsetDateTime;

use super::{Credentials, CredentialsError, Identity, Naming, PkiError, Role, SCHEME, Validity, encoded};
use crate::{IdentityError, uris_of};

/// Ten years: renewing an authority affects every node.
const AUTHORITY_DAYS: u32 = 3_650;
/// A year for a node: it is renewed while the node runs, if the authority's key is available.
pub(super) const NODE_LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// A cluster's authority: its certificate and its key.
#[derive(Debug)]
pub struct Authority {
    cluster: ClusterName,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

fn named(common_name: String, names: &[String]) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let name = |name: &String| {
        let text = name.as_str().try_into().map_err(PkiError::issue)?;
        Ok::<_, PkiError>(if name.contains("://") { SanType::URI(text) } else { SanType::DnsName(text) })
    };
    params.subject_alt_names = names.iter().map(name).collect::<Result<_, _>>()?;
    Ok(params)
}

/// A certificate signing request for these names, in PEM.
pub(super) fn request(holder: &Role, names: &[String], key: &KeyPair) -> Result<String, PkiError> {
    let (Role::Node(name) | Role::Client(name)) = holder;
    let mut params = named(name.to_string(), names)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.serialize_request(key).and_then(|request| request.pem()).map_err(PkiError::issue)
}

fn params(common_name: String, uri: &str, validity: Validity) -> Result<CertificateParams, PkiError> {
    let date = |unix_s: u64| {
        OffsetDateTime::from_unix_timestamp(i64::try_from(unix_s).unwrap_or(i64::MAX))
            .map_err(|e| PkiError::Issue { reason: format!("the validity is out of range: {e}") })
    };
    let mut params = named(common_name, &[uri.to_owned()])?;
    params.not_before = date(validity.from_unix_s)?;
    params.not_after = date(validity.until_unix_s)?;
    Ok(params)
}

fn authority_params(cluster: &ClusterName, validity: Validity) -> Result<CertificateParams, PkiError> {
    let mut params = params(format!("{cluster} cluster authority"), &format!("{SCHEME}{cluster}"), validity)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// A random serial number of fixed length: 16 bytes, the first of which is 0x40 to 0x7f. A derived serial number is
/// sometimes a byte shorter, which would change packet sizes and so simulated traces.
fn serial_number() -> Result<SerialNumber, PkiError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| PkiError::Issue { reason: e.to_string() })?;
    bytes[0] = 0x40 | (bytes[0] & 0x3f);
    Ok(SerialNumber::from_slice(&bytes))
}

impl Authority {
    /// A new authority with a fresh key, valid for ten years from `unix_s`.
    ///
    /// # Errors
    /// The system has no randomness, or the time is out of range.
    pub fn generate(cluster: ClusterName, unix_s: u64) -> Result<Self, PkiError> {
        Self::with_key(cluster, KeyPair::generate_for(&PKCS_ED25519).map_err(PkiError::issue)?, unix_s)
    }

    /// Like [`generate`](Self::generate), with an existing key.
    pub(super) fn with_key(cluster: ClusterName, key: KeyPair, unix_s: u64) -> Result<Self, PkiError> {
        let mut params = authority_params(&cluster, Validity::days(unix_s, AUTHORITY_DAYS))?;
        params.serial_number = Some(serial_number()?);
        let certificate = params.self_signed(&key).map_err(PkiError::issue)?.der().clone();
        Ok(Self { cluster, certificate, issuer: Issuer::new(params, key) })
    }

    /// The authority with this Ed25519 seed. Nothing in its certificate is random or depends on the time, so every
    /// process makes the same one.
    pub(super) fn from_seed(cluster: ClusterName, common_name: String, seed: &[u8; 32]) -> Result<Self, PkiError> {
        // PKCS #8 up to the seed (RFC 8410, 7), and the last second of 9999, which means never (RFC 5280, 4.1.2.5).
        const ENVELOPE: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
        const ALWAYS: Validity = Validity { from_unix_s: 0, until_unix_s: 253_402_300_799 };
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&[ENVELOPE, seed].concat().into(), &PKCS_ED25519);
        let (key, mut params) = (key.map_err(PkiError::issue)?, authority_params(&cluster, ALWAYS)?);
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.serial_number = Some(SerialNumber::from_slice(&[1]));
        let certificate = params.self_signed(&key).map_err(PkiError::issue)?.der().clone();
        Ok(Self { cluster, certificate, issuer: Issuer::new(params, key) })
    }

    /// Loads an authority from its PKCS #8 key in PEM and its certificate. `certificates` may contain others, too: both
    /// are trusted while an authority is being replaced.
    ///
    /// # Errors
    /// The key cannot be read or belongs to none of the certificates, or the certificate names no cluster.
    pub fn from_parts(certificates: &[CertificateDer<'static>], key_pem: &str) -> Result<Self, PkiError> {
        let key = encoded::private_key(key_pem.as_bytes()).map_err(|source| CredentialsError::Key { source })?;
        Self::from_key(certificates, KeyPair::try_from(&key).map_err(PkiError::issue)?)
    }

    pub(super) fn from_key(certificates: &[CertificateDer<'static>], key: KeyPair) -> Result<Self, PkiError> {
        let public = key.subject_public_key_info();
        let is_its = |certificate: &&CertificateDer<'static>| {
            ParsedCertificate::try_from(*certificate)
                .is_ok_and(|parsed| *parsed.subject_public_key_info() == public[..])
        };
        let certificate = certificates.iter().find(is_its).cloned().ok_or_else(|| PkiError::Issue {
            reason: "the authority's key matches none of its certificates: one of the two files belongs to another authority".into(),
        })?;
        let cluster = cluster_of_authority(&certificate).map_err(|source| PkiError::Identity { source })?;
        // A signed certificate takes only the issuer's name and key id from these, and both follow from the cluster and
        // the key.
        let params = authority_params(&cluster, Validity::days(0, 1))?;
        Ok(Self { cluster, certificate, issuer: Issuer::new(params, key) })
    }

    /// The cluster for which it signs.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// Its certificate, which members trust.
    #[must_use]
    pub const fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Signs a certificate for an existing key.
    ///
    /// # Errors
    /// The validity is out of range.
    pub(crate) fn sign(
        &self,
        identity: &Identity,
        key: &impl PublicKeyData,
        validity: Validity,
    ) -> Result<CertificateDer<'static>, PkiError> {
        self.sign_in_unit(identity, None, key, validity)
    }

    fn sign_in_unit(
        &self,
        identity: &Identity,
        unit: Option<&str>,
        key: &impl PublicKeyData,
        validity: Validity,
    ) -> Result<CertificateDer<'static>, PkiError> {
        let (Role::Node(name) | Role::Client(name)) = &identity.role;
        let mut params = params(name.to_string(), &identity.uri(), validity)?;
        if let Some(unit) = unit {
            params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial_number()?);
        Ok(params.signed_by(key, &self.issuer).map_err(PkiError::issue)?.der().clone())
    }

    /// Creates credentials for a node with a fresh key, in memory only: for tests, demos and one-process clusters.
    ///
    /// # Errors
    /// The system has no randomness, or the time is out of range.
    pub fn issue(&self, node: &NodeId, validity: Validity) -> Result<Credentials, PkiError> {
        self.issue_identity(Identity::node(self.cluster.clone(), node.clone()), validity)
    }

    /// Like [`issue`](Self::issue), for any identity, even one of another cluster, which its peers must refuse.
    ///
    /// # Errors
    /// The system has no randomness, or the time is out of range.
    pub fn issue_identity(&self, identity: Identity, validity: Validity) -> Result<Credentials, PkiError> {
        self.issue_named(&identity, None, validity, Naming::uris())
    }

    /// `unit` is the organizational unit of the certificate's subject.
    pub(super) fn issue_named(
        &self,
        identity: &Identity,
        unit: Option<&str>,
        validity: Validity,
        naming: Naming,
    ) -> Result<Credentials, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ED25519).map_err(PkiError::issue)?;
        let certificate = self.sign_in_unit(identity, unit, &key, validity)?;
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        Ok(Credentials::from_der(vec![certificate], key, vec![self.certificate.clone()], naming)?)
    }
}

/// The cluster that an authority's certificate is for.
///
/// # Errors
/// The certificate has no `cluster://NAME` URI.
pub fn cluster_of_authority(certificate: &CertificateDer<'_>) -> Result<ClusterName, IdentityError> {
    let uris = uris_of(certificate)?;
    let [uri] = uris.as_slice() else {
        return Err(IdentityError::Absent);
    };
    let malformed = IdentityError::Malformed { uri: uri.clone(), why: "an authority's must be cluster://CLUSTER" };
    let text = uri.strip_prefix(SCHEME).ok_or(malformed)?;
    ClusterName::new(text).map_err(|e| IdentityError::Name { uri: uri.clone(), source: e })
}
