//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::bug::Bug;
pub use crate::crossing::{at_crossings, cross};
pub use crate::planting::{PLANTING, Planted, inheriting_bug, is_planted};
pub use crate::site::{Kind, Site, take_broken_here};
