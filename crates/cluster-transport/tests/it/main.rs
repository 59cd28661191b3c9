//! What every transport promises to the pool above it.

#[cfg(target_os = "linux")]
mod batches;
mod carriers;
mod questions;
mod quinn_bug;
mod transports;
