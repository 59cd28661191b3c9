//! Reads the settings file. An error quotes the line, unless that is long or may be part of a key.

use std::path::Path;

use cluster_manager::pool::input;
use toml::de::{DeTable, DeValue};

use super::File;
use crate::failure::Failure;
use crate::keys::refuse_key;
use crate::origin::given_as;
use crate::plain::plain;

/// The longest settings file, in MiB.
const FILE_MIB_MAX: u64 = 1;

/// The longest error that is shown whole, in bytes: a line, and the list of all keys.
const ERROR_LEN_MAX: usize = 1_000;

/// What word processors and web pages put in place of a space or a quote.
const PASTED: [char; 5] = ['\u{a0}', '“', '”', '‘', '’'];

pub(super) fn read(path: &Path) -> Result<File, Failure> {
    refuse_key("config", path)?;
    let name = plain(&path.to_string_lossy());
    let source = given_as("config").unwrap_or_else(|| "--config".to_owned());
    let bytes = input::read(path, FILE_MIB_MAX);
    let bytes = bytes.map_err(|e| Failure::usage(format!("the {source} file {name} cannot be read: {e}")))?;
    parse(&bytes).map_err(|why| Failure::usage(format!("the {source} file {name}: {why}")))
}

fn parse(bytes: &[u8]) -> Result<File, String> {
    let text = input::text(bytes).map_err(|e| e.to_string())?;
    let line = |at: usize| text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
    let explain = |error: toml::de::Error| {
        let (line, whole) = (line(error.span().map_or(0, |span| span.start)), error.to_string());
        let quoted = text.lines().nth(line - 1).unwrap_or_default();
        match input::may_hold_key(&text) || input::is_hexadecimal_secret(quoted) {
            true => format!(
                "line {line} is not valid, and is not shown because the file may hold a key: is it the right one?"
            ),
            false if whole.len() > ERROR_LEN_MAX => format!("line {line}: {}", input::cut(error.message(), 200)),
            false if quoted.contains(PASTED) => {
                format!("{whole}the line has a no-break space or a typographic quote: type it again")
            }
            false => whole,
        }
    };
    let table = DeTable::parse(&text).map_err(explain)?;
    let is_guessed = input::is_guessed(bytes);
    for (at, value) in texts_in(table.get_ref()) {
        if value.contains("PRIVATE KEY-----") {
            return Err(format!(
                "line {} holds a private key: keep it in a file of its own, and give the path",
                line(at)
            ));
        }
        if input::without_tokens(value) != value {
            return Err(format!(
                "line {} holds a token: keep it in a file of its own, and give the path as token-file",
                line(at)
            ));
        }
        if is_guessed && !value.is_ascii() {
            return Err(format!(
                "line {} is not UTF-8, so its characters are not known: save the file as UTF-8",
                line(at)
            ));
        }
    }
    toml::from_str(&text).map_err(explain)
}

/// All keys and strings, each with its offset in the file.
fn texts_in<'a>(table: &'a DeTable<'_>) -> Vec<(usize, &'a str)> {
    let (mut texts, mut tables, mut values) = (Vec::new(), vec![table], Vec::new());
    while let Some(table) = tables.pop() {
        texts.extend(table.keys().map(|key| (key.span().start, key.get_ref().as_ref())));
        values.extend(table.values());
        while let Some(value) = values.pop() {
            match value.get_ref() {
                DeValue::String(text) => texts.push((value.span().start, text.as_ref())),
                DeValue::Array(array) => values.extend(array.iter()),
                DeValue::Table(table) => tables.push(table),
                _ => {}
            }
        }
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_the_same_however_it_was_saved() {
        let clean = "# für\nname = 'a'\nzone = 'Köln'\n";
        let wide: Vec<u8> = format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [format!("\u{feff}{clean}").into_bytes(), clean.replace('\n', "\r").into_bytes(), wide] {
            assert_eq!(parse(&saved).unwrap().zone.as_deref(), Some("Köln"));
        }
        assert_eq!(parse(b"# f\xfcr\nzone = 'a' # f\xfcr\n").unwrap().zone.as_deref(), Some("a"));
        assert!(parse(b"\nmeta = { a = 'K\xf6ln' }").unwrap_err().starts_with("line 2 is not UTF-8"));
        for pasted in ["zone\u{a0}= 'a'", "zone = “a”"] {
            assert!(parse(pasted.as_bytes()).unwrap_err().ends_with("type it again"), "{pasted}");
        }
    }

    #[test]
    fn one_value_is_a_list_and_a_number_is_no_duration() {
        let seeds = |text: &str| parse(text.as_bytes()).unwrap().join.0;
        assert_eq!(seeds("join = 'a:1'"), ["a:1".parse().unwrap()]);
        assert_eq!(seeds("join = 'a:1, b:2'"), seeds("join = ['a:1', 'b:2']"));
        let error = parse(b"[membership]\npause = 5").unwrap_err();
        assert!(error.contains("line 2") && error.contains("a duration with its unit, in quotes"), "{error}");
    }

    #[test]
    fn a_long_line_is_not_quoted_whole() {
        for line in ["x".repeat(100_000), format!("{} = 1", "x".repeat(100_000))] {
            let error = parse(line.as_bytes()).unwrap_err();
            assert!(error.starts_with("line 1: ") && error.len() < 300, "{}", error.len());
        }
    }
}
