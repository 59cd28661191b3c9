//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::filter::ServerFilter;
pub use crate::service::handed_over_by;
pub use crate::shards::ShardsInternals;
pub use crate::wire::check_wire;
