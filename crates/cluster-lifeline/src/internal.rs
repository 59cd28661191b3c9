//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::wire::check_set_up;
