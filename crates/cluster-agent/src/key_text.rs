//! How commands print a key of durable state, and take it back.
//!
//! A key that a terminal cannot show is quoted and escaped like a string of Rust, as health and the log do with every
//! key. Only an argument with both quotes and an escape is read in that way, so any ordinary key stands for itself.

use std::convert::Infallible;
use std::str::Chars;

use cluster_admin::plain::plain;

pub(crate) fn show(key: &str) -> String {
    let stands_for_itself = plain(key) == key && unquote(key).is_none();
    if stands_for_itself { key.to_owned() } else { format!("{key:?}") }
}

/// The inverse of [`show`], as a parser for clap.
pub(crate) fn parse(argument: &str) -> Result<String, Infallible> {
    Ok(unquote(argument).unwrap_or_else(|| argument.to_owned()))
}

fn unquote(text: &str) -> Option<String> {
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
                let shown = show(&key);
                assert_eq!(plain(&shown), shown);
                assert_eq!(parse(&shown), Ok(key));
            }
        }
    }

    #[test]
    fn an_ordinary_key_stands_for_itself() {
        for key in ["ann", "grüße", r"domain\rita", r#""ann""#, r#""\q""#, r#""\u{d800}""#, "\""] {
            assert_eq!((show(key), parse(key)), (key.to_owned(), Ok(key.to_owned())));
        }
    }
}
