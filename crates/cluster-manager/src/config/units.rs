//! Time spans and sizes as people write them.

use std::fmt;
use std::time::Duration;

use bytesize::ByteSize;
use serde::{Deserialize, Deserializer, de};

/// A time span as people write it: `"500ms"`, `"1s 200ms"`, `"72h"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span(Duration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_string(SpanVisitor)
    }
}

struct SpanVisitor;

impl de::Visitor<'_> for SpanVisitor {
    type Value = Span;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration with its unit, in quotes, like \"5s\" or \"500ms\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
        text.to_owned().try_into().map_err(E::custom)
    }
}

impl From<Duration> for Span {
    fn from(span: Duration) -> Self {
        Self(span)
    }
}

impl From<Span> for Duration {
    fn from(span: Span) -> Self {
        span.0
    }
}

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let span = humantime::parse_duration(&text);
        span.map(Self).map_err(|e| format!("{text:?} is not a duration: {e}; write it like \"500ms\" or \"1m 30s\""))
    }
}

/// A size as people write it: `"64 MiB"`, `"1 GiB"`, or a number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Written")]
pub struct Size(u64);

#[derive(Deserialize)]
#[serde(untagged, expecting = "not a size: write it like \"64 MiB\", or as a number of bytes")]
enum Written {
    Bytes(u64),
    Text(String),
}

impl From<u64> for Size {
    fn from(bytes: u64) -> Self {
        Self(bytes)
    }
}

impl From<Size> for usize {
    /// A size beyond the address space becomes the largest possible one.
    fn from(size: Size) -> Self {
        size.0.try_into().unwrap_or(Self::MAX)
    }
}

impl From<Size> for u32 {
    /// A size over 4 GiB becomes the largest possible one, which no setting accepts.
    fn from(size: Size) -> Self {
        size.0.try_into().unwrap_or(Self::MAX)
    }
}

impl TryFrom<Written> for Size {
    type Error = String;

    fn try_from(written: Written) -> Result<Self, String> {
        match written {
            Written::Bytes(bytes) => Ok(Self(bytes)),
            Written::Text(text) => {
                let size = text.parse::<ByteSize>();
                size.map(|size| Self(size.0))
                    .map_err(|_reason| format!("{text:?} is not a size: write it like \"64 MiB\""))
            }
        }
    }
}

/// Reads a [`Size`] into a field of 16 bits. A larger one becomes the largest possible one, which no setting accepts.
pub(super) fn packet_len<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    Ok(Option::<Size>::deserialize(deserializer)?.map(|size| size.0.try_into().unwrap_or(u16::MAX)))
}
