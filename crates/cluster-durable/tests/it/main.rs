//! Durable state in a simulated world, and its real stores.

mod bad_input;
mod fleet;
mod later;
mod once;
mod postgres;
mod stores;
