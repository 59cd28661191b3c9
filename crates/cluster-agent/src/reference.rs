//! Tests that generate the tables of `docs/{settings,metrics,health}.md`, and fail if the pages have others.
//! With `UPDATE_DOCS=1` they rewrite the pages. They are here because the agent sees all settings.

mod commands;
mod flags;
mod health;
mod markdown;
mod metrics;
mod ranges;
mod settings;
mod source;
