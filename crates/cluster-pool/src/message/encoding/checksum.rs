//! The checksum of a value's shape, which tells a receiver whether its type reads postcard's bytes as they were meant.
//!
//! Each part of a value has a *place*, which is the hash of the path to it. The checksum adds up a hash for each part:
//! of its place, and of its kind, its variant or the names of its fields. A sum does not depend on the order of a map's
//! entries, and covers only what the value has, so a type may gain a variant at its end.
//!
//! `writing` adds it up while a value is encoded, and `reading` while it is decoded. A separate pass would refuse types
//! that normalise their values, or change between two visits. `docs/dev/wire.md` specifies the hash, which must never
//! change.

// In an optimised build, inlining lets the compiler hash the names, which are constants. Elsewhere it would only add
// the variables of these functions to each level of a recursive type.
#![deny(clippy::cast_possible_truncation)]

pub(super) mod reading;
#[cfg(test)]
mod tests;
pub(super) mod writing;

use std::cell::Cell;
use std::num::NonZeroU64;

type Name = &'static str;

// Kinds follow postcard's bytes, so an integer may be widened. A `u8` adds nothing, so a `Vec<u8>` costs nothing, and
// has the shape of `Bytes` and `String`.
const BOOL: u64 = 1;
const I8: u64 = 2;
const SIGNED: u64 = 3;
const UNSIGNED: u64 = 4;
const F32: u64 = 5;
const F64: u64 = 6;
const CHAR: u64 = 7;
const LIST: u64 = 8;
const OPTION: u64 = 9;
const MAP: u64 = 10;
/// The step to a map's key.
const KEY: u64 = 11;
/// No sender has this kind. A reader adds it if it cannot tell the names of the fields.
const UNSURE: u64 = 12;
/// The step to the first field of a struct or tuple. The others follow.
const FIRST_FIELD: u64 = 64;

/// The checksum of a value's shape. `cluster-raft` sends it with its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checksum(NonZeroU64);

impl Checksum {
    /// The lowest bit is always set, so that 0 can stand for none.
    #[inline]
    fn of_sum(sum: u64) -> Self {
        Self(NonZeroU64::MIN | sum)
    }

    /// Reads it from the wire, where 0 stands for none.
    #[inline]
    #[must_use]
    pub fn from_raw(raw: u64) -> Option<Self> {
        NonZeroU64::new(raw).map(Self)
    }

    /// Its number on the wire.
    #[inline]
    #[must_use]
    pub const fn raw(self) -> u64 {
        self.0.get()
    }

    /// The checksum of two values that are sent together.
    #[must_use]
    pub fn and(self, next: Self) -> Self {
        Self::of_sum(self.raw().wrapping_add(next.raw()))
    }

    /// Returns the value if it has this checksum, and `None` if it has another shape.
    ///
    /// `hashed` is what the decoder that hashes has made of the bytes, if anything. It is misled by aliases, which serde
    /// lists among the names. So if it disagrees, the bytes are `read` plainly, and `checksum_of` encodes that value.
    ///
    /// # Errors
    /// That of either function.
    #[inline]
    pub fn verify<T, E>(
        self,
        hashed: Option<(T, Self)>,
        read: impl Fn() -> Result<T, E>,
        checksum_of: impl FnOnce(T) -> Result<Self, E>,
    ) -> Result<Option<T>, E> {
        if let Some((value, checksum)) = hashed
            && checksum == self
        {
            return Ok(Some(value));
        }
        std::hint::cold_path();
        // `Serialize` may change the value that it visits, so the caller gets a fresh one.
        (checksum_of(read()?)? == self).then(read).transpose()
    }
}

/// The sum for one value.
#[derive(Default)]
pub(super) struct Sum(Cell<u64>);

impl Sum {
    /// The place of the whole value.
    #[inline]
    pub(super) const fn root(&self) -> Place<'_> {
        Place { path: 0, sum: &self.0 }
    }

    #[inline]
    pub(super) fn checksum(&self) -> Checksum {
        Checksum::of_sum(self.0.get())
    }
}

/// A place in a value.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    path: u64,
    sum: &'a Cell<u64>,
}

impl Place<'_> {
    /// A place below this one.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn step(self, by: u64) -> Self {
        Self { path: mix(self.path ^ by), sum: self.sum }
    }

    /// Adds what is here to the sum, and returns the place of its contents.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn note(self, what: u64) -> Self {
        let inside = self.step(what);
        self.sum.set(self.sum.get().wrapping_add(inside.path));
        inside
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn field(self, index: usize) -> Self {
        self.step(FIRST_FIELD + index as u64)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn note_variant(self, index: u32, name: Name) -> Self {
        self.note(label(index as usize, name))
    }

    /// Adds the sum of the labels of a struct's fields. Without any, it has the shape of `()`.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn note_labels(self, labels: u64) {
        if labels != 0 {
            self.note(labels);
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn note_fields(self, names: &[Name]) -> Self {
        let mut labels = 0_u64;
        for (index, name) in names.iter().enumerate() {
            labels = labels.wrapping_add(label(index, name));
        }
        self.note_labels(labels);
        self
    }
}

/// Multiplies, and folds the upper half of the product into the lower. The constants are the fractions of π and of the
/// golden ratio.
#[cfg_attr(not(debug_assertions), inline(always))]
#[expect(clippy::cast_possible_truncation, reason = "both halves are used")]
fn mix(word: u64) -> u64 {
    let product = u128::from(word ^ 0x243f_6a88_85a3_08d3) * 0x9e37_79b9_7f4a_7c15;
    product as u64 ^ (product >> 64) as u64
}

/// The hash of the name of a field or variant, with its position.
#[cfg_attr(not(debug_assertions), inline(always))]
fn label(index: usize, name: Name) -> u64 {
    let (mut rest, mut hash) = (name.as_bytes(), mix((index as u64) << 16 | name.len() as u64));
    while let Some((word, more)) = rest.split_first_chunk()
        && !more.is_empty()
    {
        (hash, rest) = (mix(hash ^ u64::from_le_bytes(*word)), more);
    }
    // These reads overlap, and so cover the last one to eight bytes without a loop.
    let last = match (rest.first_chunk(), rest.last_chunk(), rest.len()) {
        (Some(first), Some(last), _) => {
            u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last))
        }
        (.., 0) => 0,
        (.., len) => u64::from(rest[0]) << 16 | u64::from(rest[len / 2]) << 8 | u64::from(rest[len - 1]),
    };
    mix(hash ^ last)
}
