//! A file descriptor table for a single thread.
//!
//! When a process is killed, the kernel closes its files once the last thread that shares their table exits, and the
//! very last thread first frees the memory: with 8 GB, observers learn of the death 0.6 s late. A thread with its own
//! table closes its files as soon as it exits, unless it is the last thread. Threads exit in the order in which they
//! were started, so an idle thread is started after this one. On a busy machine that order is not certain.
//!
//! Such a thread must not handle signals. A signal handler wakes the receiver by writing to a file descriptor. On this
//! thread, its number refers to another file or to none: the signal would be lost, or the byte would go to a lifeline.
//!
//! Code of others may run on it all the same: a profiler's allocator, a panic hook. So the thread keeps its sockets
//! away from the low numbers that such code has opened, and [`SHARED_VARIABLE`] gives up the table altogether.
#![cfg_attr(
    target_os = "linux",
    expect(
        unsafe_code,
        reason = "Rust knows no call that gives a thread files of its own, nor one that keeps signals from it"
    )
)]

use socket2::Socket;

/// If this variable is on, the thread shares the files of the process.
const SHARED_VARIABLE: &str = "CLUSTER_SHARED_DESCRIPTORS";

pub(crate) fn must_be_shared() -> bool {
    std::env::var_os(SHARED_VARIABLE).is_some_and(|value| is_on(&value.to_string_lossy()))
}

/// Anything is on but the words that the agent's other switches take as off.
fn is_on(value: &str) -> bool {
    !["", "0", "n", "no", "f", "false", "off"].iter().any(|off| value.trim().eq_ignore_ascii_case(off))
}

/// Moves a socket to a number above those that a process opens at its start, if the limit on descriptors has room.
pub(crate) fn raised(socket: Socket) -> Socket {
    #[cfg(target_os = "linux")]
    if let Ok(high) = rustix::io::fcntl_dupfd_cloexec(&socket, 512) {
        return high.into();
    }
    socket
}

/// Proof that this thread has its own table, with the descriptor that it has kept from the shared one.
pub(crate) struct OwnTable(#[cfg(target_os = "linux")] Option<libc::c_uint>);

impl OwnTable {
    /// Closes that descriptor in this table: the process will use its number for something else.
    pub(crate) fn close_inherited(self) {
        #[cfg(target_os = "linux")]
        if let Some(kept) = self.0 {
            close(kept, kept, 0);
        }
    }
}

/// Gives this thread its own table, which contains only the three standard streams and `kept`, and blocks signals on
/// it. `None` if that did not work, as on other systems than Linux, or before Linux 5.9. The thread then
/// shares the files of the process.
///
/// After this call, do not use anything on this thread that holds a file of another thread: its descriptor refers to
/// another file here, or to none.
#[cfg(target_os = "linux")]
pub(crate) fn leave_table(kept: Option<i32>) -> Option<OwnTable> {
    const FIRST: libc::c_uint = 3;
    if !refuse_signals() {
        return None;
    }
    let kept = kept.and_then(|kept| libc::c_uint::try_from(kept).ok()).filter(|kept| *kept >= FIRST);
    let around = |kept: libc::c_uint| [(FIRST, kept - 1), (kept + 1, libc::c_uint::MAX)];
    let ranges = kept.map_or_else(|| vec![(FIRST, libc::c_uint::MAX)], |kept| around(kept).to_vec());
    // The first call creates the table. Files closed after that are closed only in it.
    let flags = [libc::CLOSE_RANGE_UNSHARE, 0];
    ranges
        .into_iter()
        .filter(|(first, last)| first <= last)
        .zip(flags)
        .all(|((first, last), flags)| close(first, last, flags))
        .then_some(OwnTable(kept))
}

#[cfg(target_os = "linux")]
fn close(first: libc::c_uint, last: libc::c_uint, flags: libc::c_uint) -> bool {
    // SAFETY: the call takes numbers and no pointers. It copies the table for this thread and closes files only in the
    // copy, so other owners keep them. The caller is the first code on a newly created thread, and owns none of them.
    let outcome = unsafe { libc::syscall(libc::SYS_close_range, first, last, flags) };
    outcome == 0
}

/// Blocks all signals on this thread, except those that report its own faults.
#[cfg(target_os = "linux")]
fn refuse_signals() -> bool {
    const ITS_OWN: [libc::c_int; 6] =
        [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGTRAP, libc::SIGABRT];
    let mut signals = std::mem::MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: the first call initialises the whole set, the others modify and read it; no pointer is kept. The mask
    // applies only to this thread.
    unsafe {
        libc::sigfillset(signals.as_mut_ptr());
        for signal in ITS_OWN {
            // Fails only for a number that is not a signal.
            let _ = libc::sigdelset(signals.as_mut_ptr(), signal);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), std::ptr::null_mut()) == 0
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn leave_table(_kept: Option<i32>) -> Option<OwnTable> {
    None
}

#[cfg(test)]
mod tests {
    use super::is_on;

    #[test]
    fn zero_and_its_synonyms_turn_sharing_off() {
        assert_eq!(["", "0", "0\r", "False", "no", "OFF"].map(is_on), [false; 6]);
        assert_eq!(["1", "true", "yes", "on"].map(is_on), [true; 4]);
    }
}
