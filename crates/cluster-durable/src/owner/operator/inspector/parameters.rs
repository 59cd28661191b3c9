//! Parses the parameters of an operator's route.
//!
//! A route takes each parameter that it knows, and must call `finish` before it acts. That call refuses whatever is
//! left, so a misspelt filter is an error and does not widen the selection.

use std::collections::BTreeMap;

use bytes::Bytes;
use cluster_manager::internal::layers::LayerError;
use serde_json::Value;

use crate::encoding::format;

type Parsed<T> = Result<T, LayerError>;

pub(super) struct Parameters {
    given: BTreeMap<String, String>,
    /// The names that the route has asked for, which the error of `finish` lists.
    known: Vec<&'static str>,
}

fn missing(name: &str) -> LayerError {
    LayerError::Invalid(format!("the parameter `{name}` is missing"))
}

/// Encodes where the next page of messages begins. `Parameters::cursor` decodes it.
pub(super) fn cursor(due: u64, id: &[u8]) -> String {
    format!("{due}.{}", hex::encode(id))
}

impl Parameters {
    pub(super) const fn new(given: BTreeMap<String, String>) -> Self {
        Self { given, known: Vec::new() }
    }

    pub(super) fn take(&mut self, name: &'static str) -> Option<String> {
        self.known.push(name);
        self.given.remove(name)
    }

    pub(super) fn required(&mut self, name: &'static str) -> Parsed<String> {
        self.take(name).ok_or_else(|| missing(name))
    }

    /// Who makes a change. The admin interface adds this parameter, and refuses it from a visitor.
    pub(super) fn operator(&mut self) -> Option<String> {
        self.given.remove("operator")
    }

    pub(super) fn optional_json(&mut self, name: &'static str) -> Parsed<Option<Value>> {
        self.parse(name, "JSON, in which a text has double quotes", |text| serde_json::from_str(text).ok())
    }

    fn parse<T>(&mut self, name: &'static str, form: &str, parse: impl FnOnce(&str) -> Option<T>) -> Parsed<Option<T>> {
        let invalid = || LayerError::Invalid(format!("`{name}` must be {form}"));
        self.take(name).map(|text| parse(&text).ok_or_else(invalid)).transpose()
    }

    pub(super) fn optional_key(&mut self) -> Parsed<Option<String>> {
        let key = self.take("key");
        key.iter().try_for_each(|key| format::check_len("the key", key)).map_err(LayerError::Invalid)?;
        Ok(key)
    }

    pub(super) fn key(&mut self) -> Parsed<String> {
        self.optional_key()?.ok_or_else(|| missing("key"))
    }

    pub(super) fn optional_id(&mut self) -> Parsed<Option<Bytes>> {
        self.parse("id", "the hexadecimal id of a listed message", |text| hex::decode(text).ok().map(Bytes::from))
    }

    pub(super) fn id(&mut self) -> Parsed<Bytes> {
        self.optional_id()?.ok_or_else(|| missing("id"))
    }

    pub(super) fn limit(&mut self, default: u32, most: u32) -> Parsed<u32> {
        let in_range = |text: &str| text.parse().ok().filter(|limit| (1..=most).contains(limit));
        Ok(self.parse("limit", &format!("1 to {most}"), in_range)?.unwrap_or(default))
    }

    /// Takes `after`: the due time, in milliseconds since 1970, and the id of the last page's last message.
    pub(super) fn cursor(&mut self) -> Parsed<Option<(u64, Bytes)>> {
        self.parse("after", "the `next` of the last page", |text| {
            let (due, id) = text.split_once('.')?;
            // The time must fit the signed integers of SQL.
            Some((due.parse::<i64>().ok()?.try_into().ok()?, hex::decode(id).ok()?.into()))
        })
    }

    /// Takes a parameter whose value must be one of the `choices`.
    pub(super) fn choice(&mut self, name: &'static str, choices: &[&'static str]) -> Parsed<Option<&'static str>> {
        self.parse(name, &choices.join(" or "), |text| choices.iter().copied().find(|word| *word == text))
    }

    pub(super) fn finish(self) -> Parsed<()> {
        let Some(unknown) = self.given.into_keys().next() else { return Ok(()) };
        let known = self.known.join(", ");
        Err(LayerError::Invalid(format!("{unknown:?} is no parameter: this route has group, {known}")))
    }
}
