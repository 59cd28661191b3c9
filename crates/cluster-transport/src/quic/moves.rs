//! How often the task that is being polled has moved to another runtime. What it registered with the former is void.

use std::cell::Cell;

thread_local! {
    pub(super) static MOVES: Cell<u32> = const { Cell::new(0) };
}

pub(super) fn moves() -> u32 {
    MOVES.get()
}
