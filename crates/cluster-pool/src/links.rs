//! Links: connections on which both sides have said hello, the frames on their streams, and the pool that keeps them.

pub mod frame;
#[doc(hidden)]
pub mod hello;
pub mod link;
pub(crate) mod messaging;
pub mod pool;
pub(crate) mod read_budget;
pub mod resolver;
pub(crate) mod spares;
pub(crate) mod starts;
