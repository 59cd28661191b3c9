//! How the records of members change: by merging, leaving and reaping.

pub(super) mod adopting;
pub(super) mod down;
mod leaving;
pub(super) mod metadata;
pub(super) mod reaping;
