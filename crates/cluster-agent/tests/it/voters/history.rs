//! Random faults and acts of operators, while clients contend for locks on every machine.
//!
//! No two terms or commands may overlap, and tokens must rise. Wherever an intact majority is connected, a lock must be
//! granted in time, and health must not miss a majority; where none can be reached, it must. Nothing is excused: the
//! acts just stay within the assumptions of `docs/dev/leases.md`. A seed repeats the acts, but not their timing.

mod acts;
mod contenders;
mod model;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::agent::{checked, rest};
use crate::locks::P;
use acts::World;
use contenders::Contenders;

/// The acts between two repairs.
const ACTS: usize = 6;

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn a_random_history_has_one_holder_at_a_time() {
    check(None);
}

/// With a released agent, each start draws its version.
pub(crate) fn check(released: Option<PathBuf>) {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let seed = number("INTEGRATION_SEED").unwrap_or(1);
    let span = Duration::from_secs(number("INTEGRATION_SOAK_SECONDS").unwrap_or(20));
    note(&format!("seed {seed}"));
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut world = World::new(rng.fork(), released);
    let contenders = Contenders::start(&mut rng);
    let began = Instant::now();
    let mut acts = 0;
    let mut slowest = Duration::ZERO;
    while began.elapsed() < span {
        for _ in 0..ACTS {
            world.act();
            // Half of the acts strike before the last one has taken effect.
            rest(P.mul_f64(rng.f64()) / 2);
            if rng.bool() {
                rest(P);
                slowest = slowest.max(world.check());
            }
            contenders.check();
        }
        acts += ACTS;
        world.repair();
        slowest = slowest.max(world.check());
    }
    let by_requests = contenders.terms_by_requests();
    assert!(by_requests > 0, "no term was held by plain requests");
    let (terms, commands) = contenders.finish();
    assert!(terms > 1 && commands > 1, "{terms} terms and {commands} commands show nothing");
    checked(
        6,
        &format!(
            "seed {seed}: {acts} acts, {terms} terms ({by_requests} by plain requests), {commands} commands, \
             no overlap; a lock within {slowest:.1?}"
        ),
    );
}

/// Prints a line with the time, as the agents' logs have it.
#[expect(clippy::print_stdout, reason = "the history explains a failure")]
fn note(what: &str) {
    println!("{} {what}", humantime::format_rfc3339_millis(std::time::SystemTime::now()));
}
