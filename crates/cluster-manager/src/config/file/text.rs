//! The text of a settings file, for the agent and for the builder alike. An error quotes the line, unless that is long or may
//! be part of a key.

use cluster_pool::identity::internal::input;
use serde::de::DeserializeOwned;
use toml::de::{DeTable, DeValue};

/// The longest error that is shown whole, in bytes: a line, and the list of all keys.
const ERROR_LEN_MAX: usize = 1_000;

/// What word processors and web pages put in place of a space or a quote.
const PASTED: [char; 5] = ['\u{a0}', '“', '”', '‘', '’'];

/// Reads the bytes of a settings file, however an editor has saved them.
///
/// # Errors
/// The text names the line.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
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
