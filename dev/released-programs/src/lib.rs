//! The programs of 0.9.0's READMEs and manual, which must run on today's crates. `pages.md` has those that the pages
//! show whole, and `tests/programs` the others.
//!
//! Change one only by applying a step of the upgrade page, and in the commit that adds that step.

#[cfg(doctest)]
#[doc = include_str!("pages.md")]
struct Pages;
