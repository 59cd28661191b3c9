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
//! A *slot* is a peer's entry for one class of link. A *permit* is the right to one data connection; a data slot
//! holds one for as long as it has a link, a dial or a *reservation* for a link that is on its way. A *lease* marks a
//! link as in use, so that it is not evicted. A *life* is one run of a node's process.
//!
//! Locks are taken in this order: an address, a slot, the counts of the permits. No lock is taken while that of
//! `registry` or `handshake_limits` is held. `crossing!()` marks where the interleaved tests may switch threads, and
//! `reachable!`, `sometimes!` and `always!` mark what simulations check.
//! A `DashMap` locks a whole shard while an entry is held, so a second call on the same map may deadlock until that
//! entry is dropped.
//!
//! A *link* is a connection after both sides have said who they are, and to *dial* is to make one. Its *class* is
//! *control* (for membership), *data* (shared by all callers), *private* (for one caller) or *bulk* (for one large
//! transfer). Only the first two have slots, and control links need no permit. The other end is a *member* of the
//! cluster, or a *client*, whose links have no slot either. A link is *usable* until it *winds down*, which means that
//! it accepts nothing new, or is *dead*. It is *idle* without leases and streams, and may then be *evicted* to free its
//! permit.
//!
//! The callers are `checkout.rs`, which hands out links, and the tasks that dial, accept and run them.

pub(super) mod addresses;
pub(super) mod handshake_limits;
pub(super) mod permits;
pub(super) mod registry;
pub(super) mod slots;
