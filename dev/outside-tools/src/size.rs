//! The two sizes of a long test. `cargo xtask test` runs its short form. `cargo xtask campaigns` looks for the tests that
//! call these functions, and runs their full form on the optimised stack. So call them in the test's own body.

/// `short`, or `full` if `CLUSTER_FULL_SIZE` is set.
pub fn sized<T>(short: T, full: T) -> T {
    if std::env::var_os("CLUSTER_FULL_SIZE").is_some() { full } else { short }
}

/// The first `count` cases, or all of them at full size.
pub fn first_of<I: IntoIterator>(count: usize, all: I) -> impl Iterator<Item = I::Item> {
    all.into_iter().take(sized(count, usize::MAX))
}
