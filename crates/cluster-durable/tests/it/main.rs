//! Durable state in a simulated world, and its real stores.

mod bad_input;
mod fleet;
mod later;
mod migrations;
mod node;
mod once;
mod passwords;
mod postgres;
mod stale;
mod standbys;
mod starting;
mod stores;
mod strings;
