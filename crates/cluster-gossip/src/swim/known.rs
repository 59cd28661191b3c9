//! What this node knows. Each part has private state, and none sends anything or changes another.

pub(super) mod clocks;
pub(super) mod contact;
pub(super) mod exits;
pub(super) mod first_view;
pub(super) mod isolation;
pub(super) mod leave;
pub(super) mod links;
pub(super) mod records;
pub(super) mod surge;
pub(super) mod suspicion;
pub(super) mod tombstones;
pub(super) mod unproven;
pub(super) mod view;
