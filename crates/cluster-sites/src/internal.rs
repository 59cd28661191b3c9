//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::bug::Bug;
pub use crate::planting::{PLANTING, Planted, inheriting_bug, is_planted};
