//! Reads certificates, keys and revocation lists from the contents of files: PEM, with or without other text around it,
//! or DER.

use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, CertificateSigningRequestDer, PrivateKeyDer};

use super::armour::{self, Block};
use super::facts::CertificateFacts;
use crate::input::{self, NotText, Secret};

/// Why no certificate, key or list could be read from a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The file is empty.
    #[error("it is empty: it was not fully written, or the disk is full")]
    Empty,
    /// The file is UTF-16 text in part.
    #[error("{}", NotText::BrokenUtf16)]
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

const BOM: &[u8] = b"\xef\xbb\xbf";

const NOT_DER: &str = "it is binary data that is cut short, or holds something else, or more than one object";

/// Archives that other tools unpack, and how.
const PKCS12: (&str, &str) =
    ("a PKCS #12 archive (.p12, .pfx)", " in PEM or DER: unpack it with `openssl pkcs12 -in FILE -nodes -out NEW`");
const PKCS7: (&str, &str) =
    ("a PKCS #7 archive (.p7b)", " in PEM or DER: unpack it with `openssl pkcs7 -in FILE -print_certs -out NEW`");

/// The object identifiers of a PKCS #7 archive, and of encryption with a password (RFC 8018).
const SIGNED_DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const PBES2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";

/// All certificates, in the order of the file.
pub(super) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, EncodingError> {
    if let Some(der) = der_of(bytes, CERTIFICATE)? {
        return match CertificateFacts::of(&CertificateDer::from(der)) {
            Ok(_readable) => Ok(vec![CertificateDer::from(der.to_vec())]),
            Err(_) => Err(damaged(CERTIFICATE, NOT_DER)),
        };
    }
    if is_badly_joined(bytes) { in_any_form(bytes, CERTIFICATE, "") } else { some_of(bytes, CERTIFICATE, "") }
}

/// Whether `cat` has added a certificate that would pass for a comment: its BEGIN is not at the start of a line, or it is
/// in UTF-16 or DER.
fn is_badly_joined(bytes: &[u8]) -> bool {
    let lines = bytes.strip_prefix(BOM).unwrap_or(bytes).split(|byte| matches!(byte, b'\r' | b'\n'));
    let count = |start: &[u8]| lines.clone().filter(|line| line.starts_with(start)).count();
    count(b"-----BEGIN ") != count(b"-----END ")
        || bytes.windows(4).any(|run| matches!(run, b"-\0-\0" | [0x30, 0x82, 1..=8, _]))
}

/// The first private key.
pub(super) fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, EncodingError> {
    if let Some(der) = der_of(bytes, KEY)? {
        return PrivateKeyDer::try_from(der.to_vec()).map_err(|_unknown| match begins_with(der, PBES2) {
            true => EncodingError::Encrypted,
            false => damaged(KEY, NOT_DER),
        });
    }
    // The older format marks encryption inside the key's own section.
    let decoded = input::text(bytes).ok();
    let text = decoded.as_ref().map_or_else(|| String::from_utf8_lossy(bytes), |text| text.as_str().into());
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(EncodingError::Encrypted);
    }
    let hint = ": are the key and certificate files the wrong way round?";
    Ok(some_of(bytes, KEY, hint)?.swap_remove(0))
}

/// All revocation lists, and the certificates beside them.
pub(super) fn revocation_lists(
    bytes: &[u8],
) -> Result<(Vec<CertificateRevocationListDer<'static>>, Vec<CertificateDer<'static>>), EncodingError> {
    if let Some(der) = der_of(bytes, LIST)? {
        return Ok((vec![CertificateRevocationListDer::from(der.to_vec())], Vec::new()));
    }
    let text = text_of(bytes, LIST)?;
    let blocks = armour::blocks(&text).map_err(|reason| damaged(LIST, reason))?;
    match (all_of(&blocks), blocks.iter().find(|block| block.kind.is_none())) {
        (lists, _) if lists.is_empty() => Err(other(&text, &blocks, LIST, "")),
        (_, Some(Block { line, .. })) => {
            Err(damaged(LIST, format!("the block at line {line} has an unknown label: that of a list is X509 CRL")))
        }
        (lists, None) => Ok((lists, all_of(&blocks))),
    }
}

/// The first certificate signing request.
pub(super) fn request(bytes: &[u8]) -> Result<CertificateSigningRequestDer<'static>, EncodingError> {
    if let Some(der) = der_of(bytes, REQUEST)? {
        return Ok(CertificateSigningRequestDer::from(der.to_vec()));
    }
    Ok(some_of(bytes, REQUEST, "")?.swap_remove(0))
}

/// The bytes themselves if they are DER and not text: each of these objects is one sequence, which begins with its
/// length.
fn der_of<'a>(bytes: &'a [u8], wanted: &'static str) -> Result<Option<&'a [u8]>, EncodingError> {
    let archive = |(found, hint): (&str, _)| Err(EncodingError::Other { found: found.into(), wanted, hint });
    match bytes {
        _ if bytes.trim_ascii().is_empty() => Err(EncodingError::Empty),
        // Version 3, after a length that is given or left open.
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => archive(PKCS12),
        [0x30, ..] if begins_with(bytes, SIGNED_DATA) => archive(PKCS7),
        [0x30, 0x81..=0x84, ..] => Ok(Some(bytes)),
        [0x30, length, rest @ ..] if usize::from(*length) == rest.len() => Ok(Some(bytes)),
        _ => Ok(None),
    }
}

/// Whether this object identifier follows the first one or two headers.
fn begins_with(der: &[u8], identifier: &[u8]) -> bool {
    der.windows(identifier.len()).take(12).any(|bytes| bytes == identifier)
}

fn text_of(bytes: &[u8], wanted: &'static str) -> Result<Secret<String>, EncodingError> {
    input::text(bytes).map_err(|error| match error {
        NotText::BrokenUtf16 => EncodingError::Utf16,
        NotText::Binary(line) => damaged(
            wanted,
            format!(
                "line {line} is binary data or in another encoding: a file is either one object in DER, or all PEM"
            ),
        ),
    })
}

/// The objects of one kind in PEM: at least one. Blocks in the standard form come first, and then all else in the file is
/// a comment: to indent a certificate is a way to stop trusting it.
fn some_of<T: PemObject>(bytes: &[u8], wanted: &'static str, hint: &'static str) -> Result<Vec<T>, EncodingError> {
    let standard: Result<Vec<T>, _> = T::pem_slice_iter(bytes.strip_prefix(BOM).unwrap_or(bytes)).collect();
    // The error is dropped, because it may quote a key.
    standard.ok().filter(|all| !all.is_empty()).map_or_else(|| in_any_form(bytes, wanted, hint), Ok)
}

/// Reads every block, or refuses the file.
fn in_any_form<T: PemObject>(bytes: &[u8], wanted: &'static str, hint: &'static str) -> Result<Vec<T>, EncodingError> {
    let text = text_of(bytes, wanted)?;
    let blocks = armour::blocks(&text).map_err(|reason| damaged(wanted, reason))?;
    let found = [all_of(blocks.iter().filter(|block| !block.is_indented)), all_of(&blocks)];
    found.into_iter().find(|all| !all.is_empty()).ok_or_else(|| other(&text, &blocks, wanted, hint))
}

fn all_of<'a, T: PemObject>(blocks: impl IntoIterator<Item = &'a Block>) -> Vec<T> {
    blocks.into_iter().filter_map(|block| T::from_pem(block.kind?, block.der.to_vec())).collect()
}

fn damaged(wanted: &'static str, reason: impl Into<String>) -> EncodingError {
    EncodingError::Damaged { wanted, reason: reason.into() }
}

/// Says what a text holds in place of what is wanted.
fn other(text: &str, blocks: &[Block], wanted: &'static str, hint: &'static str) -> EncodingError {
    let (found, hint) = match blocks.iter().rev().find_map(|block| block.kind) {
        Some(SectionKind::Certificate) => ("a certificate", hint),
        Some(SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey) => {
            ("a private key", hint)
        }
        Some(SectionKind::Csr) => ("a certificate request", hint),
        Some(SectionKind::Crl) => ("a revocation list", hint),
        Some(SectionKind::PublicKey) => ("a public key", hint),
        _ if text.contains("-----BEGIN PKCS7") => PKCS7,
        _ if !blocks.is_empty() => ("something else", ""),
        // "-----BEGIN" in base64.
        _ if text.trim_start().starts_with("LS0tLS1CRUdJT") => ("PEM in base64", ": decode it with `base64 -d`"),
        _ => ("no line that begins with -----BEGIN", ""),
    };
    EncodingError::Other { found: found.into(), wanted, hint }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes 1, 2, 3.
    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";

    fn behind(mark: &str, body: &str) -> String {
        ONE.replace("AQID", body).lines().map(|line| format!("{mark}{line}\n")).collect()
    }

    #[test]
    fn certificates_that_cat_has_joined_are_all_read_or_refused() {
        let second = behind("", "BAUG");
        for first in [ONE, ONE.trim_end(), &ONE.replace('\n', "\r\n")] {
            for mark in ["", "\u{feff}"] {
                let file = format!("{mark}{first}{mark}{second}");
                assert_eq!(
                    certificates(file.as_bytes()),
                    Ok(vec![vec![1, 2, 3].into(), vec![4, 5, 6].into()]),
                    "{file}"
                );
            }
        }
        let wide = Vec::from_iter(second.encode_utf16().flat_map(u16::to_le_bytes));
        for rest in [format!("# no line end{second}").as_bytes(), &wide, &[0x30, 0x82, 1, 0x80, 0x30]] {
            let read = certificates(&[ONE.as_bytes(), rest].concat());
            assert!(matches!(read, Err(EncodingError::Damaged { .. })), "{rest:?}: {read:?}");
        }
    }

    #[test]
    fn what_stands_beside_a_standard_block_is_a_comment() {
        let marked = [behind("  ", "BAUG"), behind("; ", "BAUG"), behind("// ", "BAUG"), behind("  ", "...")];
        let others = ["---END OF FILE---\n", "------END of our CAs------\n", "\0\0\n"];
        for comment in marked.iter().map(String::as_str).chain(others) {
            let file = format!("{ONE}{comment}");
            assert_eq!(certificates(file.as_bytes()), Ok(vec![vec![1, 2, 3].into()]), "{comment}");
            let key = private_key(file.replace("CERTIFICATE", "PRIVATE KEY").as_bytes()).unwrap();
            assert_eq!(key.secret_der(), [1, 2, 3], "{comment}");
        }
        let wide = Vec::from_iter(format!("{ONE}{}", marked[0]).encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(certificates(&wide), Ok(vec![vec![1, 2, 3].into()]));
        assert_eq!(certificates(marked[0].as_bytes()), Ok(vec![vec![4, 5, 6].into()]), "all of it is indented");
    }
}
