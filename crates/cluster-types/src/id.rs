//! Names: [`NodeId`] and [`ClusterName`]. Both appear in certificate URIs, file names, metric labels and log lines, so
//! they are limited to characters that are safe in all four.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

use crate::blame::{Blame, Blamed};
use crate::limits::NAME_LEN_MAX;

/// Why a text is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// The text is empty.
    #[error("a name must not be empty: use 1 to {NAME_LEN_MAX} of a-z A-Z 0-9 . _ -")]
    Empty,
    /// The text is longer than [`NAME_LEN_MAX`] bytes.
    #[error("the name is {len} bytes long: at most {NAME_LEN_MAX} are allowed")]
    TooLong {
        /// Length of the text in bytes.
        len: usize,
    },
    /// A character outside the alphabet, or a first character that is not a letter or a digit.
    #[error("{found:?} at byte {at} of the name is not allowed: begin with a letter or digit, then a-z A-Z 0-9 . _ -")]
    BadCharacter {
        /// Byte offset of the character.
        at: usize,
        /// The character.
        found: char,
    },
}

impl Blamed for IdError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

fn check(text: &str) -> Result<(), IdError> {
    if text.is_empty() {
        return Err(IdError::Empty);
    }
    if text.len() > NAME_LEN_MAX {
        return Err(IdError::TooLong { len: text.len() });
    }
    let allowed = |at: usize, c: char| c.is_ascii_alphanumeric() || (at > 0 && matches!(c, '.' | '_' | '-'));
    match text.char_indices().find(|&(at, c)| !allowed(at, c)) {
        Some((at, found)) => Err(IdError::BadCharacter { at, found }),
        None => Ok(()),
    }
}

/// Reads a name without allocating: up to 23 bytes are stored in place.
struct NameVisitor;

impl Visitor<'_> for NameVisitor {
    type Value = SmolStr;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<SmolStr, E> {
        check(text).map(|()| text.into()).map_err(E::custom)
    }
}

/// The order of `str`. For a few bytes, the call to `memcmp` costs more than the comparison.
#[inline]
fn compare(mut left: &[u8], mut right: &[u8]) -> Ordering {
    if left.len() >= 8 {
        return left.cmp(right);
    }
    // No iterators: they are slow in a user's unoptimised simulations.
    while let ([l, left_rest @ ..], [r, right_rest @ ..]) = (left, right) {
        if *l != *r {
            return l.cmp(r);
        }
        (left, right) = (left_rest, right_rest);
    }
    left.len().cmp(&right.len())
}

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash)]
        pub struct $name(SmolStr);

        impl $name {
            /// Checks a text: 1 to 64 bytes of `a-z A-Z 0-9 . _ -`, beginning with a letter or a digit.
            ///
            /// # Errors
            /// [`IdError`] describes the first problem found.
            pub fn new(text: &str) -> Result<Self, IdError> {
                check(text).map(|()| Self(text.into()))
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                compare(self.0.as_bytes(), other.0.as_bytes())
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                Self::new(text)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        /// Serialized as text.
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        /// An invalid name is an error that says what is wrong with it.
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(NameVisitor).map(Self)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name_type! {
    /// The name of a node, as in its certificate (`cluster://<cluster>/<node>`). Cheap to clone.
    ///
    /// A node keeps its name across restarts, but gets a new [`Life`](crate::Life) and a higher
    /// [`Incarnation`](crate::Incarnation).
    NodeId
}
name_type! {
    /// The name of a cluster. Two clusters never exchange members, even if their addresses overlap.
    ///
    /// ```
    /// use cluster_types::{ClusterName, IdError};
    ///
    /// let cluster: ClusterName = "payments-eu".parse()?;
    /// assert_eq!(cluster.as_str(), "payments-eu");
    /// assert_eq!(ClusterName::new("payments/eu"), Err(IdError::BadCharacter { at: 8, found: '/' }));
    /// # Ok::<(), IdError>(())
    /// ```
    ClusterName
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::value::StrDeserializer;

    #[test]
    fn names_are_ordered_as_their_text() {
        let texts =
            ["N", "n", "n1", "n10", "n2", "n234567", "n2345678", "n2345679", "n234567-longer-than-the-inline-form"];
        for (left, right) in texts.into_iter().flat_map(|left| texts.map(|right| (left, right))) {
            let order = NodeId::new(left).unwrap().partial_cmp(&NodeId::new(right).unwrap());
            assert_eq!(order, Some(left.cmp(right)), "{left} {right}");
        }
    }

    #[test]
    fn a_name_that_is_read_is_checked() {
        let read = |text| NodeId::deserialize(StrDeserializer::<de::value::Error>::new(text));
        assert_eq!(read("db-1").unwrap(), NodeId::new("db-1").unwrap());
        assert!(read("db 1").unwrap_err().to_string().starts_with("' ' at byte 2 of the name is not allowed"));
    }

    #[test]
    fn names_are_checked_and_errors_say_what_is_wrong() {
        let check = |text: &str| NodeId::new(text).map_err(|e| e.to_string());
        assert_eq!(check("db-1.eu_west").unwrap().as_str(), "db-1.eu_west");
        assert_eq!(check("").unwrap_err(), "a name must not be empty: use 1 to 64 of a-z A-Z 0-9 . _ -");
        assert_eq!(check(&"x".repeat(65)).unwrap_err(), "the name is 65 bytes long: at most 64 are allowed");
        assert!(check("a/b").unwrap_err().starts_with("'/' at byte 1"));
        assert!(check("-a").unwrap_err().starts_with("'-' at byte 0"));
        assert!(check("node é").unwrap_err().starts_with("' ' at byte 4"));
        assert!(check(&"x".repeat(64)).is_ok());
    }
}
