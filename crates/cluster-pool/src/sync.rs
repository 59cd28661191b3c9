//! Small tools for tasks, locks and time. They know nothing of links, and every other layer may use them.
//!
//! `Mutex` is that of `cluster-types`, which ignores poisoning. No lock is held across an await.
//!
//! Simulated runs must repeat exactly, so the tools read only tokio's clock, and wake waiters in a fixed order, which
//! tokio's `watch` does not.
//!
//! | file | what it is |
//! |---|---|
//! | `any_executor` | polls a future that needs tokio from any executor |
//! | `deadline` | the arithmetic of timeouts |
//! | `gauge` | a counter with RAII guards |
//! | `latest` | a watch channel that wakes in order |
//! | `rate_limited_log` | at most one warning a second |

pub(crate) mod any_executor;
pub(crate) mod deadline;
pub(crate) mod gauge;
pub(crate) mod latest;
pub(crate) mod rate_limited_log;
