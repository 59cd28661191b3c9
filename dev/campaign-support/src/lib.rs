//! What the campaigns of `examples/counter` and `cluster-durable` share.
//!
//! Both test counters in the manner of Jepsen: simulated nodes record their calls in a [`history`] while a [`nemesis`]
//! injects faults, and the history must be linearizable. The nodes and the nemesis communicate through the [`world`].
//! Campaigns name seeds that reach rare cases, so a change here must keep the order of the random draws.

pub mod history;
pub mod nemesis;
pub mod world;
