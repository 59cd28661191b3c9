//! What a group reports about itself. `activity` counts its work, and the `monitor` shows its problems in health, the
//! metrics and the log. A new kind of problem is a variant of `monitor::Problem`.

pub(crate) mod activity;
pub(crate) mod monitor;
