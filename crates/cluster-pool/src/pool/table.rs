//! The pool's tables.

pub(super) mod addresses;
pub(super) mod handshake_limits;
pub(super) mod permits;
pub(super) mod registry;
pub(super) mod slots;
