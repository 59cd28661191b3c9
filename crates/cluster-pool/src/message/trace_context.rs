//! The trace that a message belongs to, in the W3C's format: <https://www.w3.org/TR/trace-context/>.
//!
//! This file only parses and prints the header `traceparent`: version, trace id, parent id and flags, in lower-case
//! hexadecimal and separated by dashes. It always prints version 0, and reads the known fields of later versions.
//! Handlers pass the value on to their own calls, and `spans` connects it with `tracing`.

use std::fmt;
use std::str::FromStr;

/// A span within a trace: the value of the header `traceparent`.
///
/// ```
/// use cluster_pool::peer::{TraceParent, TraceParentError};
/// use cluster_pool::Headers;
///
/// let parent: TraceParent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse()?;
/// let mut headers = Headers::new();
/// headers.insert("traceparent", parent.to_string())?;
/// assert_eq!(headers.trace()?, Some(parent));
///
/// headers.insert("traceparent", "yesterday")?;
/// let TraceParentError { text } = headers.trace().unwrap_err();
/// assert_eq!(text, "yesterday");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    /// Identifies the whole trace, across all nodes. Not 0.
    pub trace_id: u128,
    /// Identifies the sender's step within the trace. Not 0.
    pub parent_id: u64,
    /// Bit 0: the trace is recorded.
    pub flags: u8,
}

/// The text is not a valid `traceparent`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a valid traceparent: expected `00-`, 32 hexadecimal digits, `-`, 16, `-` and 2, with non-zero ids"
)]
pub struct TraceParentError {
    /// The text.
    pub text: String,
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.parent_id, self.flags)
    }
}

impl FromStr for TraceParent {
    type Err = TraceParentError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).ok_or_else(|| TraceParentError { text: text.chars().take(64).collect() })
    }
}

fn parse(text: &str) -> Option<TraceParent> {
    let mut parts = text.split('-');
    let mut digits = |len: usize| {
        let part = parts.next()?;
        let is_hex = part.len() == len && part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        is_hex.then(|| u128::from_str_radix(part, 16).ok())?
    };
    let (version, trace_id) = (digits(2)?, digits(32)?);
    let (parent_id, flags) = (digits(16)?, digits(2)?);
    // A later version may append more; 255 is never a version.
    let is_whole = match version {
        0 => parts.next().is_none(),
        255 => false,
        _ => true,
    };
    let parent = TraceParent { trace_id, parent_id: u64::try_from(parent_id).ok()?, flags: u8::try_from(flags).ok()? };
    (is_whole && parent.trace_id != 0 && parent.parent_id != 0).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in the recommendation, and the cases that must be refused.
    #[test]
    fn a_traceparent_is_read_as_the_recommendation_has_it() {
        let text = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let parent: TraceParent = text.parse().unwrap();
        assert_eq!(parent.trace_id, 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c);
        assert_eq!((parent.parent_id, parent.flags), (0xb7ad_6b71_6920_3331, 1));
        assert_eq!(parent.to_string(), text);
        let later = "cc-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-what-the-future-brings";
        assert_eq!(later.parse::<TraceParent>(), Ok(parent));
        for wrong in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            let error = wrong.parse::<TraceParent>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("{wrong:?} is not a valid traceparent: expected `00-`")), "{error}");
        }
    }
}
