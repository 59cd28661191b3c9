//! Flow control.

pub(crate) mod activity;
pub(crate) mod buffer_pool;
pub(crate) mod handler_lock;
pub(crate) mod key_order;
#[doc(hidden)]
pub mod limiter;
pub(crate) mod read_budget;
pub(crate) mod reply_backlog;
pub(crate) mod stalls;
pub(crate) mod start_limit;
