//! Makes text from other machines safe for a terminal: its control characters cannot move the cursor, change colours or
//! start a new line.

use std::fmt::Write;

use cluster_manager::pool::identity::internal::input::without_tokens;

/// Escapes every control character.
pub fn plain(text: &str) -> String {
    escaped(text, |_| false)
}

/// Like [`plain`], but keeps line breaks.
pub fn plain_lines(text: &str) -> String {
    escaped(text, |c| c == '\n')
}

/// The characters that are shown at each end of a long error.
const SHOWN_END_LEN: usize = 2_000;

/// What is shown of an error. It may quote a value, and a key may have been given in place of the name of its file.
pub fn shown(error: &str) -> String {
    // Before it is abridged, which could part a token from its prefix.
    let error = without_tokens(error);
    let shown = match error.find("PRIVATE KEY-----") {
        Some(label) => {
            let before = &error[..error[..label].rfind("-----BEGIN").unwrap_or(label)];
            format!("{before}… (a private key, which is not shown: give the path of its file)")
        }
        None => error,
    };
    plain_lines(&abridged(shown, SHOWN_END_LEN))
}

/// Leaves out the middle of an error that quotes a long input, since its cause and its remedy may be at either end.
pub(crate) fn abridged(mut error: String, end_len: usize) -> String {
    let mut offsets = error.char_indices().map(|(offset, _)| offset);
    if let Some((from, to)) = offsets.nth(end_len).zip(offsets.nth_back(end_len)) {
        error.replace_range(from..to, "…");
    }
    error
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

    #[test]
    fn a_long_error_keeps_both_ends_and_no_part_of_a_token() {
        let token = cluster_manager::Token::from_bytes([7; 32]).reveal();
        for after in 1_900..2_000 {
            let said = shown(&format!("the file {} {token} {}: too long", "ü".repeat(9_000), "-".repeat(after)));
            assert!(said.starts_with("the file ü") && said.ends_with("-: too long"), "{said}");
            assert!(said.chars().count() < 4_010 && !said.contains(&token[token.len() - 8..]), "{said}");
        }
    }
}
