//! What the fuzz target for operators' files checks.

use rustls::pki_types::CertificateDer;

use super::signed::Signed;
use super::{Revocations, encoded};
use crate::input;

/// The longest error, in bytes: a sentence, and an excerpt in which every character is escaped.
const ERROR_LEN_MAX: usize = 1_200;

/// Reads the bytes as each kind of file. Each is read or refused in a few words, and no entry of a list hides
/// another.
pub fn files(bytes: &[u8]) {
    let mut errors = vec![
        encoded::private_key(bytes).err().map(|e| e.to_string()),
        encoded::request(bytes).err().map(|e| e.to_string()),
        Revocations::none().with_lists(bytes).err(),
    ];
    for certificate in encoded::certificates(bytes).unwrap_or_else(|_| vec![CertificateDer::from(bytes.to_vec())]) {
        for twin in Signed::of(&certificate).iter().flat_map(Signed::twins) {
            assert!(Signed::of(&twin).is_ok());
        }
    }
    if let Ok(text) = input::text(bytes) {
        assert!(input::entries(&text).all(|(_, entry)| !entry.contains(['\r', '\n', '\0', '\u{feff}'])));
        errors.push(text.parse::<Revocations>().err().map(|e| e.to_string()));
    }
    assert!(errors.iter().flatten().all(|error| error.len() <= ERROR_LEN_MAX));
}
