//! The store as real processes on loopback, operated with `cluster layout`.

#![cfg(unix)]

mod changes;
mod fleet;
mod load;
mod refusals;
mod surviving_data;
