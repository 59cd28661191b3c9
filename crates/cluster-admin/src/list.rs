//! The one reader of lists in flags, variables and the settings file, and of the blanks and quotes around a value.

use std::ffi::{OsStr, OsString};
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::LazyLock;

use serde::de::{self, Deserialize, Deserializer, SeqAccess, Visitor};

/// Values with commas between them. In the settings file, an array or one such text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List<T>(pub Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// The values of a flag that may be repeated.
pub fn all<T>(lists: impl IntoIterator<Item = List<T>>) -> Vec<T> {
    lists.into_iter().flat_map(|list| list.0).collect()
}

/// A value without the blanks, line end and quotes around it, which `docker --env-file` and `source` pass on.
pub(crate) fn bare(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let within = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    within('"').or_else(|| within('\'')).map_or(text, str::trim)
}

/// The value of a variable as it was meant. One that is set but empty, as Helm and Compose leave them, is not set.
pub(crate) fn variable(name: &OsStr) -> Option<OsString> {
    // A byte order mark, or a space before the `=`, becomes part of the name. Searched for once: every flag of every
    // command asks, and each search copies the whole environment.
    static MISNAMED: LazyLock<Vec<(OsString, OsString)>> =
        LazyLock::new(|| std::env::vars_os().filter(|(name, _)| name.to_str().map(bare) != name.to_str()).collect());
    let misnamed = || MISNAMED.iter().find(|(other, _)| other.to_str().map(bare) == name.to_str());
    let value = std::env::var_os(name).or_else(|| misnamed().map(|(_, value)| value.clone()))?;
    let meant = value.to_str().map_or_else(|| value.clone(), |text| bare(text).into());
    Some(meant).filter(|meant| !meant.is_empty())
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

/// `KEY=VALUE`, or several with commas between them. A comma that no `KEY=` follows belongs to the value. Every
/// character counts, except blanks around the keys of several pairs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs(pub Vec<(String, String)>);

impl FromStr for Pairs {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for part in text.split(',') {
            match pairs.last_mut().filter(|_| !part.contains('=')) {
                Some((_, value)) => {
                    value.push(',');
                    value.push_str(part);
                }
                None => pairs.push(key_value(part)?),
            }
        }
        if pairs.len() > 1 {
            for (key, _) in pairs.iter_mut().filter(|(key, _)| !key.trim().is_empty()) {
                *key = key.trim().to_owned();
            }
        }
        Ok(Self(pairs))
    }
}

impl Pairs {
    /// The pairs of a variable, where no shell has removed blanks and quotes. They may also be on a line each.
    pub fn of_variable(text: &str) -> Result<Self, String> {
        let has_lines = text.lines().all(|line| line.contains('=') || line.trim().is_empty());
        let separators: &[char] = if has_lines { &[',', '\n'] } else { &[','] };
        let (mut items, mut rest) = (Vec::<String>::new(), text.trim());
        while !rest.is_empty() {
            let value = rest.split_once('=').filter(|(key, _)| !key.contains(separators)).map(|(_, value)| value);
            let open = after_quotes(rest).or_else(|| after_quotes(value?)).unwrap_or(rest);
            let (item, next) = rest.split_at(rest.len() - open.len() + open.find(separators).unwrap_or(open.len()));
            match items.last_mut().filter(|_| !item.contains('=')) {
                Some(_) if item.trim().is_empty() => {}
                Some(last) => *last += &format!(",{item}"),
                None => items.push(item.to_owned()),
            }
            rest = next.get(1..).unwrap_or_default();
        }
        // A last comma is nothing, unless it is the whole value.
        if let Some(last) = items.last_mut().filter(|last| last.find('=') == Some(last.len().saturating_sub(1))) {
            last.extend(text.trim_end().ends_with("=,").then_some(','));
        }
        let pair = |item: &String| {
            let (key, value) = key_value(bare(item))?;
            key_value(&format!("{}={}", bare(&key).trim(), bare(&value)))
        };
        items.iter().map(pair).collect::<Result<_, _>>().map(Self)
    }

    /// Why the pairs of a variable may not be what was meant.
    pub fn doubt(&self) -> Option<String> {
        let has_pair_after = |value: &str, marks: &[char]| value.split(marks).skip(1).any(|part| part.contains('='));
        self.0.iter().find_map(|(key, value)| match word(key).and(word(value)) {
            _ if has_pair_after(value, &[',']) => {
                Some("has a comma and `=` within quotes: a new pair begins there".into())
            }
            _ if has_pair_after(value, &[' ', '\t', ';', '\n']) => {
                Some("has `=` after a blank or `;`, which is part of the value: put commas between pairs".into())
            }
            quoted => quoted.err(),
        })
    }
}

/// What follows the quotes that a text begins with, if they enclose the rest of its item.
fn after_quotes(text: &str) -> Option<&str> {
    let text = text.trim_start_matches([' ', '\t']);
    let quote = text.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    let after = text[1..].split_once(quote)?.1.trim_start_matches([' ', '\t', '\r']);
    (after.is_empty() || after.starts_with([',', '\n'])).then_some(after)
}

/// Parses `KEY=VALUE`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("it must be KEY=VALUE")?;
    if key.is_empty() { Err("the key is empty".into()) } else { Ok((key.to_owned(), value.to_owned())) }
}

/// A zone, key or value in a variable: other nodes compare it letter by letter, so a stray quote makes it another one.
pub(crate) fn word(text: &str) -> Result<String, String> {
    let word = bare(text);
    match word.starts_with(['"', '\'', '“', '„', '‘']) || word.ends_with(['"', '”']) {
        true => {
            Err("has a quote that is not closed, or a typographic one: unless that is meant, remove the quotes".into())
        }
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

    fn pairs(all: &[(&str, &str)]) -> Pairs {
        Pairs(all.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect())
    }

    #[test]
    fn every_character_of_a_flag_counts() {
        for (key, value) in [("sep", ","), ("tags", "a,b,"), ("prompt", "> "), ("pad", " x"), ("'k", "\"v\"")] {
            assert_eq!(format!("{key}={value}").parse(), Ok(pairs(&[(key, value)])));
        }
        assert_eq!("a=1 , b =2".parse(), Ok(pairs(&[("a", "1 "), ("b", "2")])));
    }

    #[test]
    fn a_variable_is_read_as_meant_or_doubted() {
        for typed in ["t=\"a,b\", r='1'", "\"t=a,b\", \"r=1\"", "t=a,b\r\nr=1\n", "t=a,b,\nr=1"] {
            let read = Pairs::of_variable(typed).unwrap();
            assert_eq!((read.doubt(), read), (None, pairs(&[("t", "a,b"), ("r", "1")])), "{typed:?}");
        }
        assert_eq!(Pairs::of_variable("sep=,"), Ok(pairs(&[("sep", ",")])));
        for (typed, cause) in [
            ("a=1 b=2", "put commas"),
            ("a=1;b=2", "put commas"),
            ("a=\"1", "not closed"),
            ("a='1,b=2'", "within quotes"),
        ] {
            assert!(Pairs::of_variable(typed).unwrap().doubt().unwrap().contains(cause), "{typed}");
        }
    }

    #[test]
    fn pairs_and_words_are_read_as_they_are_meant() {
        let meant = Pairs(vec![("role".into(), "db".into()), ("rack".into(), "r1".into())]);
        for typed in ["role=db, rack=r1", "role = db ,rack = r1\r", "role=db,rack=r1,", "\"role=db\", \"rack=r1\""] {
            assert_eq!(Pairs::of_variable(typed).as_ref(), Ok(&meant), "{typed:?}");
        }
        assert_eq!("tags=x, y".parse(), Ok(Pairs(vec![("tags".into(), "x, y".into())])));
        for typed in ["room 1\r", "room 1 ", "\"room 1\"", "'room 1'\r"] {
            assert_eq!(word(typed).as_deref(), Ok("room 1"), "{typed:?}");
        }
        for typed in ["\"a", "a\"", "“a”"] {
            assert!(word(typed).unwrap_err().ends_with("remove the quotes"), "{typed:?}");
        }
    }
}
