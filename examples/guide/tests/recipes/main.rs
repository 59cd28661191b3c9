//! Runs the recipes of `docs/durable/recipes.md` and `several-databases.md` through faults, on real nodes and databases.
//!
//! The module of a recipe includes its code, which `build.rs` has taken from the page, and so shares its imports.
#![cfg(unix)]

/// The path of one of the page's code blocks.
macro_rules! block {
    ($name:literal) => {
        concat!(env!("OUT_DIR"), "/recipes/", $name)
    };
}

mod databases;
mod fixtures;
mod history;
mod live;
mod outbox;
mod progress;
mod reads;
