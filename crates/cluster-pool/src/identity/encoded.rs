//! Reads certificates, keys and revocation lists from the contents of files: PEM, with or without other text around it,
//! or DER.

use rustls::pki_types::pem::{Error as PemError, PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, CertificateSigningRequestDer, PrivateKeyDer};

/// Why no certificate, key or list could be read from a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The file is empty.
    #[error("it is empty: it was not fully written, or the disk is full")]
    Empty,
    /// The file is UTF-16 text.
    #[error("it is UTF-16 text, as PowerShell's `>` writes it: save it as UTF-8 or ASCII")]
    Utf16,
    /// The key needs a password.
    #[error(
        "the key is protected by a password, which cannot be prompted for: write it without one (`openssl pkey -in KEY -out NEW`) \
         and make it readable only by its owner"
    )]
    Encrypted,
    /// The file contains something else.
    #[error("it holds {found} and no {wanted}{hint}")]
    Other {
        /// What the file contains.
        found: String,
        /// What it should contain.
        wanted: &'static str,
        /// What may have happened.
        hint: &'static str,
    },
    /// Part of the file is damaged.
    #[error("its {wanted} is damaged: {reason}")]
    Damaged {
        /// What should be there.
        wanted: &'static str,
        /// What is wrong.
        reason: String,
    },
}

const CERTIFICATE: &str = "certificate";
const KEY: &str = "private key";
const LIST: &str = "revocation list";
const REQUEST: &str = "certificate request";

/// All certificates, in the order of the file.
pub(super) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, EncodingError> {
    if let Some(der) = der_of(bytes)? {
        return match webpki::EndEntityCert::try_from(&CertificateDer::from(der)) {
            Ok(_readable) => Ok(vec![CertificateDer::from(der.to_vec())]),
            Err(e) => Err(EncodingError::Damaged { wanted: CERTIFICATE, reason: e.to_string() }),
        };
    }
    all_of(bytes, CERTIFICATE, "")
}

/// The first private key.
pub(super) fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, EncodingError> {
    if let Some(der) = der_of(bytes)? {
        let key = PrivateKeyDer::try_from(der.to_vec());
        return key.map_err(|reason| EncodingError::Damaged { wanted: KEY, reason: reason.into() });
    }
    // The older format marks encryption inside the key's own section.
    let text = String::from_utf8_lossy(bytes);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(EncodingError::Encrypted);
    }
    let hint = ": are the key and certificate files the wrong way round?";
    let mut keys: Vec<PrivateKeyDer<'static>> = all_of(bytes, KEY, hint)?;
    Ok(keys.swap_remove(0))
}

/// All revocation lists.
pub(super) fn revocation_lists(bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, EncodingError> {
    if let Some(der) = der_of(bytes)? {
        return Ok(vec![CertificateRevocationListDer::from(der.to_vec())]);
    }
    all_of(bytes, LIST, "")
}

/// The first certificate signing request.
pub(super) fn request(bytes: &[u8]) -> Result<CertificateSigningRequestDer<'static>, EncodingError> {
    if let Some(der) = der_of(bytes)? {
        return Ok(CertificateSigningRequestDer::from(der.to_vec()));
    }
    let mut requests: Vec<CertificateSigningRequestDer<'static>> = all_of(bytes, REQUEST, "")?;
    Ok(requests.swap_remove(0))
}

/// The bytes themselves if they are DER and not text: each of these objects is one sequence, which begins with its
/// length.
fn der_of(bytes: &[u8]) -> Result<Option<&[u8]>, EncodingError> {
    match bytes {
        _ if bytes.trim_ascii().is_empty() => Err(EncodingError::Empty),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'-', 0, ..] | [0, b'-', ..] => Err(EncodingError::Utf16),
        [0x30, 0x81..=0x84, ..] => Ok(Some(bytes)),
        [0x30, length, rest @ ..] if usize::from(*length) == rest.len() => Ok(Some(bytes)),
        _ => Ok(None),
    }
}

fn all_of<T: PemObject>(bytes: &[u8], wanted: &'static str, hint: &'static str) -> Result<Vec<T>, EncodingError> {
    // Windows tools write a byte order mark before UTF-8, which would spoil the first line.
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    let all: Result<Vec<T>, _> = T::pem_slice_iter(bytes).collect();
    let all = all.map_err(|e| EncodingError::Damaged { wanted, reason: message_of(e) })?;
    if !all.is_empty() {
        return Ok(all);
    }
    let kinds = <(SectionKind, Vec<u8>)>::pem_slice_iter(bytes).filter_map(Result::ok).map(|(kind, _)| kind);
    let found = match kinds.last() {
        Some(SectionKind::Certificate) => "a certificate",
        Some(SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey) => "a private key",
        Some(SectionKind::Csr) => "a certificate request",
        Some(SectionKind::Crl) => "a revocation list",
        Some(SectionKind::PublicKey) => "a public key",
        _ if bytes.windows(10).any(|at| at == b"-----BEGIN") => "something else",
        _ => "no line that begins with -----BEGIN",
    };
    Err(EncodingError::Other { found: found.into(), wanted, hint })
}

fn message_of(error: PemError) -> String {
    match error {
        PemError::MissingSectionEnd { .. } => "it is truncated: the file was not fully written".into(),
        PemError::IllegalSectionStart { line } => {
            format!("{:?} is not a valid BEGIN line", String::from_utf8_lossy(&line).trim_end())
        }
        PemError::Base64Decode(_) => "there are characters in it that do not belong there, or some are missing".into(),
        other => other.to_string(),
    }
}
