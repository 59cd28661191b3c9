//! What every transport promises to the pool above it.

mod transports;
