//! A slow call hurts only itself, apart from the couplings that the manual lists.

mod events;
mod matrix;
mod parties;
mod requests;
mod streams;
pub(crate) mod world;

/// `cargo xtask suite fresh` sets another.
fn seed() -> u64 {
    std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"))
}
