//! How news travels: in datagrams, and by comparing views on streams.

pub(super) mod corrections;
pub(super) mod pace;
mod packing;
mod sending;
