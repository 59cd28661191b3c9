//! Reads the parameters of a route, and refuses those that are left.

use std::collections::BTreeMap;

use bytes::Bytes;
use cluster_manager::layers::LayerError;

use crate::encoding::format;

pub(super) struct Parameters {
    given: BTreeMap<String, String>,
    known: Vec<&'static str>,
}

fn missing(name: &str) -> LayerError {
    LayerError::Invalid(format!("the parameter `{name}` is missing"))
}

/// Where the next page of messages begins.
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

    fn parse<T>(
        &mut self,
        name: &'static str,
        form: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, LayerError> {
        let invalid = || LayerError::Invalid(format!("`{name}` must be {form}"));
        self.take(name).map(|text| parse(&text).ok_or_else(invalid)).transpose()
    }

    pub(super) fn optional_key(&mut self) -> Result<Option<String>, LayerError> {
        let key = self.take("key");
        key.iter().try_for_each(|key| format::check_len("the key", key)).map_err(LayerError::Invalid)?;
        Ok(key)
    }

    pub(super) fn key(&mut self) -> Result<String, LayerError> {
        self.optional_key()?.ok_or_else(|| missing("key"))
    }

    pub(super) fn optional_id(&mut self) -> Result<Option<Bytes>, LayerError> {
        self.parse("id", "the hexadecimal id of a listed message", |text| hex::decode(text).ok().map(Bytes::from))
    }

    pub(super) fn id(&mut self) -> Result<Bytes, LayerError> {
        self.optional_id()?.ok_or_else(|| missing("id"))
    }

    pub(super) fn limit(&mut self, default: u32, most: u32) -> Result<u32, LayerError> {
        let in_range = |text: &str| text.parse().ok().filter(|limit| (1..=most).contains(limit));
        Ok(self.parse("limit", &format!("1 to {most}"), in_range)?.unwrap_or(default))
    }

    pub(super) fn cursor(&mut self) -> Result<Option<(u64, Bytes)>, LayerError> {
        self.parse("after", "the `next` of the last page", |text| {
            let (due, id) = text.split_once('.')?;
            Some((due.parse::<i64>().ok()?.try_into().ok()?, hex::decode(id).ok()?.into()))
        })
    }

    /// One of these words.
    pub(super) fn choice(
        &mut self,
        name: &'static str,
        reason: &[&'static str],
    ) -> Result<Option<&'static str>, LayerError> {
        self.parse(name, &reason.join(" or "), |text| reason.iter().copied().find(|word| *word == text))
    }

    pub(super) fn finish(self) -> Result<(), LayerError> {
        let Some(unknown) = self.given.into_keys().next() else { return Ok(()) };
        Err(LayerError::Invalid(format!(
            "{unknown:?} is no parameter: this route has group, {}",
            self.known.join(", ")
        )))
    }
}
