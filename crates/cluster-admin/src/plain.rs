//! Makes text from other machines safe for a terminal: its control characters cannot move the cursor, change colours or
//! start a new line.

use std::fmt::Write;

use cluster_manager::pool::input::{cut, without_tokens};

/// Escapes every control character.
pub fn plain(text: &str) -> String {
    escaped(text, |_| false)
}

/// Like [`plain`], but keeps line breaks.
pub fn plain_lines(text: &str) -> String {
    escaped(text, |c| c == '\n')
}

/// The most characters in an error.
const ERROR_LEN_MAX: usize = 4_000;

/// What is shown of an error. It may quote a value, and a key may have been given in place of the name of its file.
pub fn shown(error: &str) -> String {
    let shown = match error.find("PRIVATE KEY-----") {
        Some(label) => {
            let before = &error[..error[..label].rfind("-----BEGIN").unwrap_or(label)];
            format!("{before}… (a private key, which is not shown: give the path of its file)")
        }
        None => cut(error, ERROR_LEN_MAX),
    };
    plain_lines(&without_tokens(&shown))
}

fn escaped(text: &str, keep: impl Fn(char) -> bool) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        // Invisible characters that change the reading order are just as dangerous.
        let is_bad =
            c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_bad && !keep(c) {
            // Writing to a string never fails.
            let _ = write!(plain, "{}", c.escape_debug());
        } else {
            plain.push(c);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_of_it_reaches_a_terminal_as_a_command() {
        assert_eq!(plain("grüße, 世界"), "grüße, 世界");
        assert_eq!(plain("a\nn9  alive\r\u{1b}[2J\u{202e}x"), "a\\nn9  alive\\r\\u{1b}[2J\\u{202e}x");
        assert_eq!(plain_lines("a\nb\u{7}"), "a\nb\\u{7}");
    }
}
