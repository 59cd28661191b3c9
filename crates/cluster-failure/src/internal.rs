//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::arrival::ArrivalWindow;
pub use crate::backoff::Doubling;
pub use crate::gap::{GAP_MIN, GapRule};
pub use crate::gate::DialGate;
pub use crate::rtt::RttEstimator;
