//! What only the project's own crates and tests need. It is exempt from semver.

#[cfg(feature = "sim")]
pub use crate::store::simulated::holders;

#[cfg(feature = "postgres")]
pub mod fuzzing {
    pub use crate::store::postgres::fuzzing::packed_rows;
}

#[cfg(feature = "tool")]
pub mod tool {
    pub use crate::tool::main;
}
