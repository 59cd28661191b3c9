//! What only the project's own crates and tests need. It is exempt from semver.

pub mod fuzzing {
    pub use crate::fuzzing::response;
}
