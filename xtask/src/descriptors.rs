//! The limit of open files. A shell on macOS starts with 256, and one test alone has 501 nodes.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// `OPEN_MAX` of macOS, which may refuse more although its hard limit is infinite.
const WANTED: u64 = 10_240;

/// Raises the soft limit of this process and its children, which needs no privilege.
pub(crate) fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(WANTED).min(WANTED);
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        eprintln!("warning: `ulimit -n` cannot be raised to {wanted}, so tests with many nodes may fail: {error}");
    }
}
