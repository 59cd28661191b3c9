//! The one reader of lists in flags, variables and the settings file, and of the blanks and quotes around a value.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use serde::de::{self, Deserialize, Deserializer, SeqAccess, Visitor};

/// Values with commas between them. In the settings file, an array or one such text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct List<T>(pub(crate) Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// The values of a flag that may be repeated.
pub(crate) fn all<T>(lists: impl IntoIterator<Item = List<T>>) -> Vec<T> {
    lists.into_iter().flat_map(|list| list.0).collect()
}

/// A value without the blanks, line end and quotes around it, which `docker --env-file` and `source` pass on.
pub(crate) fn bare(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let within = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    within('"').or_else(|| within('\'')).map_or(text, str::trim)
}

impl<T: FromStr<Err: Display>> FromStr for List<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let items = text.split([',', '\n']).map(bare).filter(|item| !item.is_empty());
        let items: Vec<T> = items.map(str::parse).collect::<Result<_, T::Err>>().map_err(|e| e.to_string())?;
        if items.is_empty() {
            Err("the list is empty: give a value, or leave the setting out".into())
        } else {
            Ok(Self(items))
        }
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ListVisitor(PhantomData))
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: FromStr<Err: Display>> Visitor<'de> for ListVisitor<T> {
    type Value = List<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text in quotes, or a list of them: [\"a\", \"b\"]")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<List<T>, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<List<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element::<String>()? {
            items.push(item.parse().map_err(de::Error::custom)?);
        }
        Ok(List(items))
    }
}

/// `KEY=VALUE`, or several with commas between them. A comma that no `KEY=` follows belongs to the value, unless it is
/// the last character.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pairs(pub(crate) Vec<(String, String)>);

impl FromStr for Pairs {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for part in text.trim_end().trim_end_matches(',').split(',') {
            match pairs.last_mut().filter(|_| !part.contains('=')) {
                Some((_, value)) => {
                    value.push(',');
                    value.push_str(part);
                }
                None => pairs.push(key_value(bare(part))?),
            }
        }
        Ok(Self(pairs.into_iter().map(|(key, value)| (key, value.trim().to_owned())).collect()))
    }
}

pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("it must be KEY=VALUE")?;
    match word(key)?.as_str() {
        "" => Err("the key is empty".into()),
        key => Ok((key.to_owned(), value.to_owned())),
    }
}

/// A zone or a key: other nodes compare it letter by letter, so a stray quote would make it another one.
pub(crate) fn word(text: &str) -> Result<String, String> {
    let word = bare(text);
    match word.starts_with(['"', '\'', '“', '„', '‘']) || word.ends_with(['"', '”']) {
        true => Err(format!("{word:?} has a quote that is not closed, or a typographic one: remove the quotes")),
        false => Ok(word.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_they_are_meant() {
        for typed in ["1,2", "1, 2", "1,2,", " 1 ,2\r", "\"1\", '2'", "1\n2\n"] {
            assert_eq!(typed.parse(), Ok(List(vec![1, 2])), "{typed:?}");
        }
        assert!(" , ".parse::<List<u8>>().unwrap_err().starts_with("the list is empty"));
    }

    #[test]
    fn pairs_and_words_are_read_as_they_are_meant() {
        assert_eq!("tags=x, y".parse(), Ok(Pairs(vec![("tags".into(), "x, y".into())])));
        for typed in ["room 1\r", "room 1 ", "\"room 1\"", "'room 1'\r"] {
            assert_eq!(word(typed).as_deref(), Ok("room 1"), "{typed:?}");
        }
        for typed in ["\"a", "a\"", "“a”"] {
            assert!(word(typed).unwrap_err().ends_with("remove the quotes"), "{typed:?}");
        }
    }
}
