//! Parts for tests that need no simulated world: nodes, a transport in memory, mocks and a conformance suite.

pub mod conformance;
pub(crate) mod killable;
pub(crate) mod links;
pub mod memory;
#[cfg(feature = "mocks")]
pub mod mocks;
pub(crate) mod test_net;
