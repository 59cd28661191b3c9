//! Recognises the syntax of an env file that was left in the name of a file or a schema.
//!
//! Docker and systemd pass on much that a shell would remove or expand. A store of that name would be new and empty, so it
//! is not created. One that exists is used as ever.

const QUOTES: [char; 7] = ['"', '\'', '`', '‘', '’', '“', '”'];

/// Zero-width spaces, which come with pasted text.
const INVISIBLE: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

/// Says what the name seems to hold by mistake, in words that follow "because its name".
pub(super) fn find(name: &str) -> Option<&'static str> {
    let has_variable = name.split('$').skip(1).any(|rest| rest.starts_with(|c| matches!(c, '{' | '(' | 'A'..='Z')));
    let has_invisible = name.contains(|c: char| c.is_control() || INVISIBLE.contains(&c));
    let signs = [
        (has_comment(name), "has a comment, which needs a line of its own in an env file"),
        (has_variable, "has a variable that was not expanded"),
        (has_invisible, "has a line break or an invisible character"),
        (name.starts_with(QUOTES) || name.ends_with(QUOTES), "begins or ends with a quote"),
        (name.trim() != name, "begins or ends with a space"),
        (name.ends_with([';', ',', '\\']), "ends with a separator"),
    ];
    signs.into_iter().find_map(|(is_there, words)| is_there.then_some(words))
}

/// Whether a comment's marker stands beside a space.
pub(super) fn has_comment(text: &str) -> bool {
    let is_beside_space = |(at, marker): (usize, &str)| {
        text[..at].ends_with(char::is_whitespace) || text[at + marker.len()..].starts_with(char::is_whitespace)
    };
    ["#", ";", "//"].into_iter().any(|marker| text.match_indices(marker).any(is_beside_space))
}
