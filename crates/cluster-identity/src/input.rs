//! The one reader of the files that operators write: bounded in length, in the encodings and line ends that editors and
//! shells produce, and careful about what an error quotes, because the wrong file may be a key.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Deref;
use std::path::Path;

/// The most characters that an error quotes, and the most of what may be a secret.
const EXCERPT_LEN_MAX: usize = 80;
const SECRET_EXCERPT_LEN_MAX: usize = 6;

/// What every token begins with.
pub const TOKEN_PREFIX: &str = "clt1_";

/// A value that may hold a key. It cannot be printed.
#[derive(Clone)]
pub struct Secret<T>(pub(crate) T);

impl<T> Deref for Secret<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Reads a file of at most `mib_max` MiB.
///
/// # Errors
/// The system's, or [`io::ErrorKind::FileTooLarge`].
pub fn read(path: &Path, mib_max: u64) -> io::Result<Secret<Vec<u8>>> {
    let (file, len_max, mut bytes) = (File::open(path)?, mib_max << 20, Vec::new());
    // Devices and pipes have no length: only reading tells.
    if file.metadata()?.len() > len_max || file.take(len_max + 1).read_to_end(&mut bytes)? as u64 > len_max {
        let words = format!("it is longer than {mib_max} MiB, the limit for such a file: is it the right one?");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, words));
    }
    Ok(Secret(bytes))
}

/// Why bytes are not a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// They begin as UTF-16 and do not go on so.
    #[error("it begins as UTF-16 text, but is cut short or goes on in another encoding: save all of it as UTF-8")]
    BrokenUtf16,
    /// A line has bytes that no text has.
    #[error(
        "line {0} is binary data or in another encoding, as PowerShell's `>>` adds it: save all of it as UTF-8, or restore it if a crash has left zeros"
    )]
    Binary(usize),
}

/// Decodes UTF-8, UTF-16 or Latin-1. In the result, [`str::lines`] finds every line, and no byte order mark is left.
///
/// # Errors
/// The bytes are not a text, or not in one encoding.
pub fn text(bytes: &[u8]) -> Result<Secret<String>, NotText> {
    let decoded = match utf16_order(bytes) {
        Some(unit) => utf16(bytes, unit).ok_or(NotText::BrokenUtf16)?,
        None => utf8_or_latin1(bytes),
    };
    // C programs and DOS mark the end of a text. More zeros, or nothing else, are what a crash leaves of its lines.
    let unmarked = decoded.strip_suffix('\0').filter(|rest| !rest.is_empty()).unwrap_or(&decoded);
    let mut chars = unmarked.trim_end_matches('\u{1a}').chars().peekable();
    let mut text = String::with_capacity(decoded.len());
    while let Some(c) = chars.next() {
        match c {
            '\0'..='\u{8}' => return Err(NotText::Binary(text.matches('\n').count() + 1)),
            '\u{feff}' if text.is_empty() || text.ends_with('\n') => {}
            // Another file begins here: `cat` has joined two.
            '\u{feff}' => text.push('\n'),
            '\r' if chars.peek() != Some(&'\n') => text.push('\n'),
            c => text.push(c),
        }
    }
    Ok(Secret(text))
}

/// Whether [`text`] can only guess the characters beyond ASCII: every code page has its own.
#[must_use]
pub fn is_guessed(bytes: &[u8]) -> bool {
    utf16_order(bytes).is_none() && str::from_utf8(bytes).is_err()
}

fn utf16_order(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    // Lines that were added in UTF-8 would pass for Chinese, and might be taken for a comment.
    let has_utf8 = matches!(bytes, [.., 1..=0x7f, b'\n']) || bytes.windows(5).any(|run| run == b"-----");
    String::from_utf16(&units).ok().filter(|_| !has_utf8)
}

fn utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

/// The entries of a list with one on each line and comments after `#`, with the numbers of their lines.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let entries = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    (1..).zip(entries).filter(|(_, entry)| !entry.is_empty())
}

/// Whether a text looks as if a private key were in it: by its label, by its beginning, or by 32 characters of base64
/// in a row. An error must not quote such a text. A wrong yes costs only the quote.
#[must_use]
pub fn may_hold_key(text: &str) -> bool {
    // One bit for each of the last 32 characters.
    let (mut base64, mut upper, mut lower) = (0u32, 0u32, 0u32);
    let is_random = |byte: u8| {
        base64 = base64 << 1 | u32::from(byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'\\'));
        upper = upper << 1 | u32::from(byte.is_ascii_uppercase());
        lower = lower << 1 | u32::from(byte.is_ascii_lowercase());
        base64 == u32::MAX && upper.count_ones() >= 8 && lower.count_ones() >= 4
    };
    text.contains("PRIVATE KEY-")
        || text.contains(TOKEN_PREFIX) && without_tokens(text) != text
        || has_head_of_key(text)
        || text.lines().flat_map(|line| line.trim().bytes()).any(is_random)
}

/// The text without the digits of any token in it, even of one that is cut short.
#[must_use]
pub fn without_tokens(text: &str) -> String {
    let mut parts = text.split(TOKEN_PREFIX);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_alphanumeric());
        let is_token = part.len() - rest.len() > 2 * SECRET_EXCERPT_LEN_MAX;
        shown.extend([TOKEN_PREFIX, if is_token { "…" } else { "" }, if is_token { rest } else { part }]);
    }
    shown
}

/// Every key in DER begins with a sequence, its length in one to three bytes, and a version. This finds that in base64.
fn has_head_of_key(text: &str) -> bool {
    let mut last = 0u64;
    text.bytes().filter(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/')).any(|byte| {
        last = last << 8 | u64::from(byte);
        matches!(
            last.to_be_bytes(),
            [b'M', _, _, b'C', b'A', b'Q', ..]
                | [b'M', b'I', _, _, b'A', b'g', b'E', _]
                | [b'M', b'I', b'I', .., b'I', b'B']
        )
    })
}

/// Whether a text has as many hexadecimal digits in a row as a good part of a node's secret.
#[must_use]
pub fn is_hexadecimal_secret(text: &str) -> bool {
    text.split(|c: char| !c.is_ascii_hexdigit()).any(|run| run.len() >= 24)
}

/// As much of a part of a text as an error may quote, given whether the whole [may hold a key](may_hold_key).
#[must_use]
pub fn excerpt(part: &str, may_be_key: bool) -> String {
    let head = cut(part, EXCERPT_LEN_MAX);
    if is_hexadecimal_secret(&head) || may_be_key { cut(part, SECRET_EXCERPT_LEN_MAX) } else { head }
}

/// The first `len_max` characters, and an ellipsis if there are more.
#[must_use]
pub fn cut(text: &str, len_max: usize) -> String {
    text.char_indices().nth(len_max).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_list_is_the_same_however_it_was_saved() {
        let clean = "# für 上\na\n\n b # c\n";
        let marked = format!("\u{feff}{clean}");
        for saved in [
            clean.into(),
            marked.clone().into_bytes(),
            clean.replace('\n', "\r\n").into_bytes(),
            clean.replace('\n', "\r").into_bytes(),
            wide(&marked, u16::to_le_bytes),
            wide(&marked, u16::to_be_bytes),
            wide(clean, u16::to_le_bytes),
            wide(clean, u16::to_be_bytes),
            b"# f\xfcr\na\n\n b\xa0# c\n\x1a".to_vec(),
            "# one file\u{feff}a\n\n\u{feff}b\0".into(),
        ] {
            let text = text(&saved).unwrap();
            assert_eq!(entries(&text).collect::<Vec<_>>(), [(2, "a"), (4, "b")], "{saved:?}");
        }
    }

    #[test]
    fn a_file_in_two_encodings_is_refused() {
        let (narrow, wide) = (&b"db-10\n"[..], &wide("\u{feff}# gone", u16::to_le_bytes)[..]);
        assert_eq!(text(&[narrow, wide].concat()).unwrap_err(), NotText::Binary(2));
        assert_eq!(text(&[wide, narrow].concat()).unwrap_err(), NotText::BrokenUtf16);
        assert_eq!(text(&[wide, &narrow[1..]].concat()).unwrap_err(), NotText::BrokenUtf16);
    }

    #[test]
    fn zeros_in_place_of_lines_are_refused() {
        for (left, line) in [(&[0][..], 1), (&[0; 4_096], 1), (b"db-1\n\0\0\0\0\0", 2)] {
            assert_eq!(text(left).unwrap_err(), NotText::Binary(line));
        }
        assert_eq!(*text(b"").unwrap(), "");
    }

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        assert_eq!(read(file.path(), 1).unwrap().len(), 1 << 20);
        file.as_file().set_len((1 << 20) + 1).unwrap();
        assert_eq!(read(file.path(), 1).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        #[cfg(unix)]
        assert_eq!(read(Path::new("/dev/zero"), 1).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn quotes_are_short_and_shorter_for_what_may_be_secret() {
        let of = |text: &str| excerpt(text, may_hold_key(text));
        for ordinary in
            ["db 3", "DO NOT EDIT this file, it is generated by Ansible", "/etc/cluster/keys/production/node"]
        {
            assert_eq!(of(ordinary), ordinary);
        }
        assert_eq!(of(&"ü".repeat(81)), "ü".repeat(80) + "…");
        assert_eq!(of("MC4CAQAw"), "MC4CAQ…");
        assert_eq!(of(&"0f".repeat(32)), "0f0f0f…");
        assert_eq!(excerpt("aB3/aB3/", may_hold_key(&"aB3/aB3/\n".repeat(4))), "aB3/aB…");
    }
}
