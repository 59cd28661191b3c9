//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::bus::EventBus;

pub mod envelope {
    pub use crate::envelope::{HEADER_LEN, VERSION, header, parse_header};
}

pub mod sync {
    pub use crate::sync::{Mutex, RwLock};
}
