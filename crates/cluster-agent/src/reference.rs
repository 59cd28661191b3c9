//! Tests that generate the tables of the pages in `docs/reference/`, and fail if the pages have others.
//! With `UPDATE_DOCS=1` they rewrite the pages. They are here because the agent sees all settings.

mod commands;
mod flags;
mod health;
mod markdown;
mod metrics;
mod ranges;
mod settings;
mod source;
