//! The pool's bookkeeping: which links exist, and how many may. Nothing here does I/O or spawns a task, and no lock is
//! held across an await.
//!
//! | file | what it records |
//! |---|---|
//! | `slots` | each peer's shared link, and the dial in flight for it |
//! | `addresses` | which node has answered at an address |
//! | `registry` | every link that has not ended |
//! | `permits` | the data connections, against their limits |
//! | `handshake_limits` | the inbound handshakes in flight |
//!
//! Locks are taken in this order: an address, a slot, the counts of the permits. No lock is taken while that of
//! `registry` or `handshake_limits` is held. A `DashMap` locks a whole shard while an entry is held, so a second call
//! on the same map may deadlock until that entry is dropped.
//!
//! The callers are `checkout.rs`, which hands out links, and the tasks that dial, accept and run them.

pub(super) mod addresses;
pub(super) mod handshake_limits;
pub(super) mod permits;
pub(super) mod registry;
pub(super) mod slots;
