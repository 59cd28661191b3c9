//! The cache's tests, from the simplest tool to the most thorough. `docs/testing/unit-tests.md` follows them.

mod mocked;
mod real_nodes;
mod simulated;
mod virtual_time;
