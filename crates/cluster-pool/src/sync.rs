//! Small tools for tasks and threads.

#[doc(hidden)]
pub mod any_executor;
pub(crate) mod deadline;
pub(crate) mod gauge;
pub(crate) mod latest;
pub(crate) mod rate_limited_log;
