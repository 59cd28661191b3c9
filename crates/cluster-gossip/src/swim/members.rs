//! How the records of members change: by merging, leaving and reaping.

pub(super) mod adopting;
pub(super) mod down;
pub(super) mod first_view;
pub(super) mod leave;
mod leaving;
mod merging;
pub(super) mod metadata;
pub(super) mod reaping;
