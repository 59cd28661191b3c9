//! What this node knows. Each part has private state, and none sends anything or changes another.

pub(super) mod contact;
pub(super) mod exits;
pub(super) mod links;
pub(super) mod records;
pub(super) mod solitude;
pub(super) mod strangers;
pub(super) mod surge;
pub(super) mod suspicion;
pub(super) mod tombstones;
pub(super) mod view;
