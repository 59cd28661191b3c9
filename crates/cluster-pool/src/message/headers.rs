//! Headers of messages and requests: names with values, as in HTTP and gRPC.
//!
//! [`Headers`] keeps them in their wire format, so sending copies them as they are, and a lookup scans them. Names and
//! the total length are checked when a header is added. Received headers are only checked to be well formed,
//! so they may have any UTF-8 name and exceed [`HEADERS_LEN_MAX`]. Collecting from an iterator checks nothing.
//!
//! A frame states the length of its headers in 16 bits. Receivers, also those of older versions, limit a frame to their
//! longest body plus `HEADERS_LEN_MAX` and 256 bytes. So with a higher limit here, they could refuse a message whose
//! body is allowed.

use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use cluster_types::{Blame, Blamed};

use super::trace_context::{TraceParent, TraceParentError};

/// The most bytes that all headers of one message may have together, including names and lengths.
#[doc(hidden)]
pub const HEADERS_LEN_MAX: usize = 8 * 1024;

/// The header with the trace that a message belongs to, and the one for vendors' additions:
/// <https://www.w3.org/TR/trace-context/>.
pub(crate) const TRACE: [&str; 2] = ["traceparent", "tracestate"];

/// Bytes that a header takes in addition to its name and value: the lengths of both.
const LENGTHS: usize = 3;

/// Names with values, in the order in which they were added. A name may occur more than once. Cheap to clone.
///
/// ```
/// use cluster_pool::Headers;
///
/// let mut headers = Headers::new();
/// headers.insert("tenant", "acme")?;
/// assert_eq!(headers.get("tenant"), Some(&b"acme"[..]));
/// # Ok::<(), cluster_pool::HeaderError>(())
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers(
    /// The wire format, known to be valid: length of the name (1 byte), name, length of the value (2 bytes, LE), value.
    /// `None` without headers, which keeps most messages small.
    Option<Arc<Bytes>>,
);

/// Why a header cannot be sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// The name is empty, too long, or has a character that HTTP and gRPC do not allow.
    #[error("{name:?} is not a valid header name: use 1 to 255 characters from a-z, 0-9, `-`, `_` and `.`")]
    Name {
        /// The name.
        name: String,
    },
    /// The headers would be too long.
    #[error("with {name:?} the headers have {len} bytes: at most {HEADERS_LEN_MAX} are allowed")]
    TooLong {
        /// The header that does not fit.
        name: String,
        /// The length that all headers would have, in bytes.
        len: usize,
    },
}

impl Blamed for HeaderError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

impl Headers {
    /// No headers.
    #[must_use]
    pub const fn new() -> Self {
        Self(None)
    }

    /// Whether there are no headers.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Sets a header, replacing those with the same name. The value may be any bytes.
    ///
    /// # Errors
    /// The name is invalid, or the headers would be too long. Nothing is changed then.
    pub fn insert(&mut self, name: &str, value: impl AsRef<[u8]>) -> Result<(), HeaderError> {
        let others: Self = self.iter().filter(|(there, _)| *there != name).collect();
        *self = others.with(name, value.as_ref())?;
        Ok(())
    }

    /// Adds a header, and keeps those with the same name.
    ///
    /// # Errors
    /// The same as those of [`insert`](Self::insert).
    pub fn append(&mut self, name: &str, value: impl AsRef<[u8]>) -> Result<(), HeaderError> {
        *self = self.with(name, value.as_ref())?;
        Ok(())
    }

    /// A copy with one more header at the end, after checking its name and the total length.
    fn with(&self, name: &str, value: &[u8]) -> Result<Self, HeaderError> {
        let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
        if name.is_empty() || name.len() > usize::from(u8::MAX) || !name.bytes().all(allowed) {
            return Err(HeaderError::Name { name: name.to_owned() });
        }
        let len = self.size() + LENGTHS + name.len() + value.len();
        if len > HEADERS_LEN_MAX {
            return Err(HeaderError::TooLong { name: name.to_owned(), len });
        }
        let mut bytes = BytesMut::with_capacity(len);
        bytes.extend_from_slice(self.as_bytes());
        write(&mut bytes, name, value);
        Ok(Self::of(bytes.freeze()))
    }

    /// The first value of a header.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.iter().find(|(there, _)| *there == name).map(|(_, value)| value)
    }

    /// The first value of a header, if it is text.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(|value| std::str::from_utf8(value).ok())
    }

    /// All headers, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let mut rest = self.as_bytes();
        std::iter::from_fn(move || {
            let (name, value, after) = first(rest)?;
            rest = after;
            Some((name, value))
        })
    }

    /// The trace that the message belongs to, from the header `traceparent`.
    ///
    /// # Errors
    /// The header exists but is invalid.
    pub fn trace(&self) -> Result<Option<TraceParent>, TraceParentError> {
        self.get(TRACE[0]).map(|value| String::from_utf8_lossy(value).parse()).transpose()
    }

    /// The length of all headers on the wire, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.as_bytes().len()
    }

    /// All headers as bytes, which [`from_bytes`](Self::from_bytes) can read.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |bytes| bytes)
    }

    /// Wraps bytes that are known to be well formed.
    fn of(bytes: Bytes) -> Self {
        Self((!bytes.is_empty()).then(|| Arc::new(bytes)))
    }

    /// Reads the bytes that [`as_bytes`](Self::as_bytes) returned; `None` if they are not well formed.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            (_, _, rest) = first(rest)?;
        }
        Some(Self::of(bytes))
    }
}

/// Appends one header in the wire format.
fn write(bytes: &mut BytesMut, name: &str, value: &[u8]) {
    // `with` checks both lengths, and `insert` copies headers that fit. Other callers of `from_iter` must see to that
    // themselves: a length that does not fit is truncated, which corrupts the headers.
    bytes.put_u8(name.len() as u8);
    bytes.extend_from_slice(name.as_bytes());
    bytes.put_u16_le(value.len() as u16);
    bytes.extend_from_slice(value);
}

/// The name and value of the first header, and the bytes after it.
fn first(bytes: &[u8]) -> Option<(&str, &[u8], &[u8])> {
    let (name_len, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*name_len))?;
    let (value_len, rest) = rest.split_first_chunk()?;
    let (value, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*value_len)))?;
    Some((std::str::from_utf8(name).ok()?, value, rest))
}

/// Only for headers that are known to fit, such as some of another `Headers`. It checks nothing: a name above 255 bytes
/// or a value above 65,535 corrupts the result. [`Headers::append`] returns an error instead.
impl<'a> FromIterator<(&'a str, &'a [u8])> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a [u8])>>(headers: I) -> Self {
        let mut bytes = BytesMut::new();
        headers.into_iter().for_each(|(name, value)| write(&mut bytes, name, value));
        Self::of(bytes.freeze())
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(name, value)| (name, String::from_utf8_lossy(value)))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn insert_replaces_a_header_and_append_adds_another() {
        let mut headers = Headers::new();
        headers.insert("tenant", "a").unwrap();
        headers.append("hop", [0, 255]).unwrap();
        headers.append("hop", "2").unwrap();
        headers.insert("tenant", "b").unwrap();
        let all: Vec<(&str, &[u8])> = headers.iter().collect();
        assert_eq!(all, [("hop", &[0, 255][..]), ("hop", b"2"), ("tenant", b"b")]);
        assert_eq!((headers.get("hop"), headers.text("hop")), (Some(&[0, 255][..]), None));
        assert_eq!((headers.text("tenant"), headers.get("other")), (Some("b"), None));
        assert_eq!(Headers::from_bytes(Bytes::copy_from_slice(headers.as_bytes())), Some(headers));
    }

    #[test]
    fn an_invalid_header_is_named_in_the_error_and_changes_nothing() {
        let mut headers = Headers::new();
        headers.insert("a", "1").unwrap();
        let before = headers.clone();
        for name in ["", "Tenant", "a b", "ä", &"n".repeat(256)] {
            assert_eq!(headers.insert(name, "x"), Err(HeaderError::Name { name: name.into() }));
        }
        // The first header takes five bytes, and the second one four in addition to its value.
        let room = HEADERS_LEN_MAX - 5 - 4;
        let error = headers.append("b", vec![7; room + 1]).unwrap_err();
        assert_eq!(error.to_string(), "with \"b\" the headers have 8193 bytes: at most 8192 are allowed");
        assert_eq!(headers, before);
        headers.append("b", vec![7; room]).unwrap();
        headers.insert("b", vec![8; room]).expect("the one before makes room");
    }

    proptest! {
        #[test]
        fn bytes_are_headers_as_a_whole_or_not_at_all(bytes: Vec<u8>) {
            if let Some(headers) = Headers::from_bytes(bytes.clone().into()) {
                let again: Headers = headers.iter().collect();
                prop_assert_eq!(again.as_bytes(), &bytes[..]);
            }
        }
    }
}
