//! What this node knows. Each part has private state, and none sends anything or changes another.

pub(super) mod contact;
pub(super) mod exits;
pub(super) mod isolation;
pub(super) mod links;
pub(super) mod records;
pub(super) mod surge;
pub(super) mod suspicion;
pub(super) mod tombstones;
pub(super) mod unproven;
pub(super) mod view;
