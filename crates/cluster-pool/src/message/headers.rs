//! Headers of messages and requests: names with values, as in HTTP and gRPC.
//!
//! [`Headers`] keeps them in their wire format, so sending copies them as they are, and a lookup scans them. Names and
//! the total length are checked when a header is added. Received headers are only checked to be well formed,
//! so they may have any UTF-8 name and exceed [`HEADERS_LEN_MAX`]. Collecting from an iterator cannot fail, so every
//! way of sending calls [`Headers::check`].
//!
//! A frame states the length of its headers in 16 bits. Receivers limit a frame to their longest body plus
//! `HEADERS_LEN_MAX` and 256 bytes. So with a higher limit here, the previous release could refuse a message whose body
//! is allowed.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::{Blame, Blamed};

use super::trace_context::{TraceParent, TraceParentError};

/// The most bytes that all headers of one message may have together, including names and lengths.
pub const HEADERS_LEN_MAX: usize = 8 * 1024;

/// The header with the trace that a message belongs to, and the one for vendors' additions:
/// <https://www.w3.org/TR/trace-context/>.
pub(crate) const TRACE: [&str; 2] = ["traceparent", "tracestate"];

/// Marks a member's request without an order key whose handler is to be dropped with its caller. The receiver removes it.
pub(crate) const CANCEL_ON_DROP: &str = "cluster-cancel-on-drop";

/// Bytes that a header takes in addition to its name and value: the lengths of both.
const LENGTHS: usize = 3;

/// The most bytes of a name.
pub(crate) const NAME_LEN_MAX: usize = u8::MAX as usize;

/// Stands for headers that have no wire format. It is not well formed, so nothing takes it for other headers.
const NO_WIRE_FORMAT: &[u8] = &[u8::MAX];

/// Names with values, in the order in which they were added. A name may occur more than once. Cheap to clone.
///
/// ```
/// use cluster_pool::Headers;
///
/// let mut headers = Headers::new();
/// headers.insert("tenant", "acme")?;
/// assert_eq!(headers.get("tenant"), Some(&b"acme"[..]));
/// # Ok::<(), cluster_pool::peer::HeaderError>(())
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers(
    /// `None` without headers, which keeps most messages small.
    Option<Arc<Stored>>,
);

#[derive(PartialEq, Eq)]
enum Stored {
    /// The wire format, known to be valid: length of the name (1 byte), name, length of the value (2 bytes, LE), value.
    Encoded(Bytes),
    /// Collected headers, of which one has a length that the wire format cannot state. They can be read, but not sent.
    Unencodable(Vec<(String, Vec<u8>)>),
}

/// Why a call with these headers is not sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeadersTooLong {
    /// The bytes of all headers.
    pub(crate) len: usize,
    /// The bytes of the longest name.
    pub(crate) name_len: usize,
}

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

    /// Removes the headers with this name, and returns whether there were any.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let is_there = !self.is_empty() && self.get(name).is_some();
        if is_there {
            *self = self.iter().filter(|(there, _)| *there != name).collect();
        }
        is_there
    }

    /// A copy with one more header at the end, after checking its name and the total length.
    fn with(&self, name: &str, value: &[u8]) -> Result<Self, HeaderError> {
        let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
        if name.is_empty() || name.len() > NAME_LEN_MAX || !name.bytes().all(allowed) {
            return Err(HeaderError::Name { name: name.to_owned() });
        }
        let len = self.size() + LENGTHS + name.len() + value.len();
        if len > HEADERS_LEN_MAX {
            return Err(HeaderError::TooLong { name: name.to_owned(), len });
        }
        let mut bytes = Vec::with_capacity(len);
        bytes.extend_from_slice(self.parts().0);
        Ok(Self::extended(bytes, self.unencoded().chain([(name, value)])))
    }

    /// The headers in `bytes`, followed by `more`.
    fn extended<'a>(mut bytes: Vec<u8>, mut more: impl Iterator<Item = (&'a str, &'a [u8])>) -> Self {
        while let Some((name, value)) = more.next() {
            let (Ok(name_len), Ok(value_len)) = (u8::try_from(name.len()), u16::try_from(value.len())) else {
                let owned = |(name, value): (&str, &[u8])| (name.to_owned(), value.to_owned());
                let all = decode(&bytes).map(owned).chain([(name, value)].into_iter().chain(more).map(owned));
                return Self(Some(Arc::new(Stored::Unencodable(all.collect()))));
            };
            bytes.reserve(LENGTHS + name.len() + value.len());
            bytes.push(name_len);
            bytes.extend_from_slice(name.as_bytes());
            bytes.extend_from_slice(&value_len.to_le_bytes());
            bytes.extend_from_slice(value);
        }
        Self::of(bytes.into())
    }

    /// Whether they may be sent. It judges only lengths, so a name that was collected or received passes as it is.
    pub(crate) fn check(&self) -> Result<(), HeadersTooLong> {
        match self.0.as_deref() {
            None => Ok(()),
            Some(Stored::Encoded(bytes)) if bytes.len() <= HEADERS_LEN_MAX => Ok(()),
            Some(_) => {
                let name_len = self.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
                Err(HeadersTooLong { len: self.size(), name_len })
            }
        }
    }

    /// The first value of a header.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        let found = match self.0.as_deref()? {
            // Each request is searched several times, so its names are not checked for UTF-8 again.
            Stored::Encoded(bytes) => fields(bytes).find(|(there, _)| *there == name.as_bytes())?.1,
            Stored::Unencodable(all) => &all.iter().find(|(there, _)| there == name)?.1,
        };
        Some(found)
    }

    /// The first value of a header, if it is text.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(|value| std::str::from_utf8(value).ok())
    }

    /// All headers, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        decode(self.parts().0).chain(self.unencoded())
    }

    /// The encoded headers and the unencodable ones. At least one of the two is empty.
    fn parts(&self) -> (&[u8], &[(String, Vec<u8>)]) {
        match self.0.as_deref() {
            None => (&[], &[]),
            Some(Stored::Encoded(bytes)) => (bytes, &[]),
            Some(Stored::Unencodable(all)) => (&[], all),
        }
    }

    fn unencoded(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.parts().1.iter().map(|(name, value)| (name.as_str(), value.as_slice()))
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
        self.parts().0.len() + self.unencoded().map(|(name, value)| LENGTHS + name.len() + value.len()).sum::<usize>()
    }

    /// All headers as bytes, which [`from_bytes`](Self::from_bytes) can read. If a collected name has over 255 bytes,
    /// or a value over 65,535, there are no such bytes, and `from_bytes` refuses the result.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match self.parts() {
            (bytes, []) => bytes,
            _ => NO_WIRE_FORMAT,
        }
    }

    /// Wraps bytes that are known to be well formed.
    fn of(bytes: Bytes) -> Self {
        Self((!bytes.is_empty()).then(|| Arc::new(Stored::Encoded(bytes))))
    }

    /// Reads the bytes that [`as_bytes`](Self::as_bytes) returned; `None` if they are not well formed.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (name, _, after) = first(rest)?;
            if !name.is_ascii() {
                std::str::from_utf8(name).ok()?;
            }
            rest = after;
        }
        Some(Self::of(bytes))
    }
}

/// The headers in bytes that are well formed.
fn decode(bytes: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    fields(bytes).map_while(|(name, value)| Some((std::str::from_utf8(name).ok()?, value)))
}

fn fields(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (name, value, after) = first(bytes)?;
        bytes = after;
        Some((name, value))
    })
}

/// The name and value of the first header, and the bytes after it.
fn first(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (name_len, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*name_len))?;
    let (value_len, rest) = rest.split_first_chunk()?;
    let (value, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*value_len)))?;
    Some((name, value, rest))
}

/// Takes any name, unlike [`Headers::append`]. A call is rejected as not sent if its headers have over 8 KiB, or one of
/// their names over 255 bytes.
impl<'a> FromIterator<(&'a str, &'a [u8])> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a [u8])>>(headers: I) -> Self {
        Self::extended(Vec::new(), headers.into_iter())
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
    fn a_received_name_must_be_utf_8() {
        let received = |bytes| Headers::from_bytes(Bytes::from_static(bytes));
        assert_eq!(received(b"\x02\xc3\xa4\x01\x00v").unwrap().get("ä"), Some(&b"v"[..]));
        assert_eq!(received(b"\x01a\x00\x00\x01\xc3\x01\x00v"), None);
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

    #[test]
    fn collected_headers_that_cannot_be_encoded_stay_whole_and_unsendable_until_they_are_replaced() {
        let (long_name, long_value) = ("n".repeat(256), vec![7; 65_536]);
        for (name, value) in [(&*long_name, &b"v"[..]), ("token", &long_value)] {
            let given = [("a", &b"1"[..]), (name, value), ("b", b"2")];
            let mut headers = Headers::from_iter(given);
            assert_eq!(Vec::from_iter(headers.iter()), given);
            assert_eq!(headers.size(), 5 + 3 + name.len() + value.len() + 5);
            assert_eq!(Headers::from_bytes(Bytes::copy_from_slice(headers.as_bytes())), None);
            assert_eq!(headers.insert("a", "3").is_ok(), name == long_name);
            assert_eq!(headers.get(name), Some(value));
            assert!(headers.check().is_err() && Headers::from_iter(headers.iter()).check().is_err());
        }
        let mut headers = Headers::from_iter([("token", &long_value[..])]);
        headers.insert("token", "short").unwrap();
        assert_eq!(headers.as_bytes(), b"\x05token\x05\x00short");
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
