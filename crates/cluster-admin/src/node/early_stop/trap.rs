//! Stands in for the default action of SIGINT and SIGTERM, and for nothing else.
//!
//! A handler of tokio's would stay for good, and could not tell whether the application has one too. This one is set only
//! where the default is in force, gives way to any later one, and can put the default back.
#![expect(unsafe_code, reason = "no safe call tells a signal's present handler, or restores its default")]

use std::sync::atomic::{AtomicI32, Ordering};

use libc::{SIG_DFL, SIGINT, SIGTERM, c_int, sighandler_t};

const SIGNALS: [c_int; 2] = [SIGINT, SIGTERM];

/// The first signal that was caught, or 0.
static CAUGHT: AtomicI32 = AtomicI32::new(0);

fn action(handler: sighandler_t) -> libc::sigaction {
    // SAFETY: zeroes are a valid `sigaction`, with an empty mask.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = handler;
    action.sa_flags = libc::SA_RESTART;
    action
}

/// Returns the former action. Safe to call within a handler.
fn swap_action(signal: c_int, new: Option<&libc::sigaction>) -> libc::sigaction {
    let mut former = action(SIG_DFL);
    // SAFETY: both pointers are valid or null. What is set is the default, an action that was in force, or `catch`,
    // which makes none but async-signal-safe calls.
    unsafe { libc::sigaction(signal, new.map_or(std::ptr::null(), std::ptr::from_ref), &raw mut former) };
    former
}

/// Returns whether `from` was the handler. Another thread may set one at any time, and that one stays.
fn replace(signal: c_int, from: sighandler_t, to: sighandler_t) -> bool {
    if swap_action(signal, None).sa_sigaction != from {
        return false;
    }
    let former = swap_action(signal, Some(&action(to)));
    if former.sa_sigaction != from {
        swap_action(signal, Some(&former));
    }
    former.sa_sigaction == from
}

fn own_handler() -> sighandler_t {
    catch as extern "C" fn(c_int) as sighandler_t
}

fn is_trapped(signal: c_int) -> bool {
    swap_action(signal, None).sa_sigaction == own_handler()
}

/// Later handlers may call the one that they have replaced, so this checks that it is still in charge.
extern "C" fn catch(signal: c_int) {
    if is_trapped(signal) && CAUGHT.swap(signal, Ordering::AcqRel) != 0 {
        end_process(signal);
    }
}

/// Ends the process as the signal would have. Safe to call within a handler.
fn end_process(signal: c_int) {
    replace(signal, own_handler(), SIG_DFL);
    // Process 1 is spared the default action.
    if std::process::id() == 1 {
        // SAFETY: it takes no pointer, and is async-signal-safe.
        unsafe { libc::_exit(128 + signal) };
    }
    raise(signal);
}

fn raise(signal: c_int) {
    // SAFETY: they take no pointers, and are async-signal-safe.
    unsafe { libc::kill(libc::getpid(), signal) };
}

/// Dropping it restores the default action, and takes it if a signal was caught and nobody else handles signals by now.
#[derive(Debug)]
pub(super) struct Trap(());

impl Trap {
    /// `None` if neither signal has its default action.
    pub(super) fn set() -> Option<Self> {
        SIGNALS.map(|signal| replace(signal, SIG_DFL, own_handler())).contains(&true).then(|| Self(()))
    }

    pub(super) fn has_caught(&self) -> bool {
        CAUGHT.load(Ordering::Acquire) != 0
    }

    /// Repeats the signal that was caught, if it has got another handler since.
    pub(super) fn pass_on(&self) {
        if self.has_caught() && !self.is_in_charge() {
            raise(CAUGHT.load(Ordering::Acquire));
        }
    }

    /// Whether the signal that was caught, or else any, still has no other handler.
    pub(super) fn is_in_charge(&self) -> bool {
        match CAUGHT.load(Ordering::Acquire) {
            0 => SIGNALS.into_iter().any(is_trapped),
            signal => is_trapped(signal),
        }
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        for signal in SIGNALS {
            if replace(signal, own_handler(), SIG_DFL) && CAUGHT.load(Ordering::Acquire) == signal {
                end_process(signal);
            }
        }
        CAUGHT.store(0, Ordering::Release);
    }
}
