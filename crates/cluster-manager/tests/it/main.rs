//! The public API over real QUIC on loopback.

mod blocked;
mod discovery;
mod handle;
mod live;
mod lives;
mod messages;
mod observed;
mod observers;
mod refused;
mod released;
mod token;
mod typed;
