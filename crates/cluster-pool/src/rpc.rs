//! Calls over links: peers and clients that send messages, requests and streams, and the router that handles them.

#[doc(hidden)]
pub mod anywhere;
pub mod calls;
pub mod client;
pub mod context;
pub(crate) mod deadline;
pub mod encoding;
mod key_order;
#[doc(hidden)]
pub mod limiter;
pub(crate) mod own;
pub mod peer;
pub mod router;
pub mod service;
pub(crate) mod spans;
mod stalls;
mod turns;
pub mod typed;
