//! Tests of the store's parts and of its released data.

mod released;
mod store;
