//! The public API over real QUIC on loopback.

mod asking;
mod blocked;
mod discovery;
mod handle;
mod keys;
mod live;
mod lives;
mod messages;
mod observed;
mod observers;
mod refused;
mod released;
mod token;
mod typed;
