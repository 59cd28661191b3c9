//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::protocol::parsers::check_parsers;
