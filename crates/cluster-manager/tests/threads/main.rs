//! What calls cost, and what they leave behind. These tests measure their whole process, so they take turns.
#![cfg(target_os = "linux")]
#![expect(clippy::disallowed_methods, reason = "what is real here is bounded by the real clock")]

mod churn;
mod growth;
mod replies;
mod traffic;

use std::alloc::System;
use std::sync::Mutex;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

static TURN: Mutex<()> = Mutex::new(());

/// The bytes that are allocated.
fn heap() -> isize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated.wrapping_sub(stats.bytes_deallocated).cast_signed()
}
