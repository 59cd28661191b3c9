//! How commands print a key of durable state, and take it back.
//!
//! A key that a terminal cannot show is quoted and escaped like a string of Rust, as health and the log do with every
//! key. Any text can be a key itself, so arguments are read in that way only with `--quoted`.

use std::str::Chars;

use cluster_admin::internal::plain::plain;

pub(crate) fn show(key: &str) -> String {
    if plain(key) == key { key.to_owned() } else { format!("{key:?}") }
}

/// Also quotes a key that looks quoted, so that no two keys are shown alike.
pub(crate) fn show_unambiguously(key: &str) -> String {
    if unquote(key).is_none() { show(key) } else { format!("{key:?}") }
}

/// `None` unless the text has both quotes and an escape, so an ordinary key stands for itself.
pub(crate) fn unquote(text: &str) -> Option<String> {
    let mut rest = text.strip_prefix('"')?.strip_suffix('"').filter(|inner| inner.contains('\\'))?.chars();
    let mut key = String::new();
    while let Some(next) = rest.next() {
        key.push(match next {
            '\\' => take_escape(&mut rest)?,
            '"' => return None,
            other => other,
        });
    }
    Some(key)
}

fn take_escape(rest: &mut Chars<'_>) -> Option<char> {
    match rest.next()? {
        '0' => Some('\0'),
        't' => Some('\t'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        'u' => {
            let (digits, after) = rest.as_str().strip_prefix('{')?.split_once('}')?;
            *rest = after.chars();
            char::from_u32(u32::from_str_radix(digits, 16).ok()?)
        }
        literal @ ('"' | '\\') => Some(literal),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_shown_key_is_safe_and_comes_back(key in r#""?([\\"'rnu{}0\x00\t\r\n\x{9b}\x{301}\x{202e}]|.){0,6}"?"#) {
            for key in [format!("{key:?}"), key] {
                let shown = show_unambiguously(&key);
                assert_eq!(plain(&shown), shown);
                assert_eq!(unquote(&shown).unwrap_or(shown), key);
            }
        }
    }

    #[test]
    fn an_ordinary_key_stands_for_itself() {
        for key in ["ann", "grüße", r"domain\rita", r#""ann""#, r#""\q""#, r#""\u{d800}""#, "\""] {
            assert_eq!((show_unambiguously(key), unquote(key)), (key.to_owned(), None));
        }
    }
}
