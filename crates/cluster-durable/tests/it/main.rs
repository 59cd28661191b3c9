//! Durable state in a simulated world, and its real stores.

mod backlogs;
mod bad_days;
mod bad_input;
mod calls;
mod costs;
mod fleet;
mod later;
mod load;
mod migrations;
mod node;
mod once;
mod order;
mod overload;
mod passwords;
mod postgres;
mod stale;
mod standbys;
mod starting;
mod stores;
mod strings;
mod wrapper;
