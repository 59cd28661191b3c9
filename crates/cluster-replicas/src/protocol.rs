//! The rules of layouts, without a clock, a socket or a file. `docs/dev/layouts.md` says why each is needed.

pub(crate) mod agreement;
pub(crate) mod change;
pub(crate) mod fence;
pub(crate) mod id;
pub(crate) mod keeper;
pub(crate) mod layout;
pub(crate) mod notice;
pub(crate) mod parsers;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod ring;
#[cfg(test)]
mod tests;
