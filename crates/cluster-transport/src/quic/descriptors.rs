//! How many file descriptors the transport may take for speed alone. The rest are the application's.

/// Each kind of such sockets takes at most one in so many of those that the process may have.
const ONE_IN: u64 = 16;

/// How many of `wanted` sockets of one kind may be open at once.
pub(super) fn allowance(wanted: usize) -> usize {
    let share = limit().and_then(|limit| usize::try_from(limit / ONE_IN).ok());
    share.map_or(wanted, |share| share.min(wanted))
}

#[cfg(target_os = "linux")]
fn limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

#[cfg(not(target_os = "linux"))]
const fn limit() -> Option<u64> {
    None
}
