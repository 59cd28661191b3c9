//! Stops an encoder or a decoder before a deeply nested value overflows the stack, which would end the process.
//!
//! Counting levels would refuse values that fit, because types differ tenfold in what a level takes. So a [`Floor`]
//! compares the address of a local variable with that at the start. Both decoders read a byte at each level, and
//! postcard writes one, so they are checked there. MessagePack's encoder may buffer whole levels, so it is checked at
//! each nested value instead.

use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::atomic::{AtomicUsize, Ordering};

use postcard::{UnexpectedEnd, de_flavors, ser_flavors};

/// Seven eighths of the stack of one of tokio's threads. The rest is for the callers.
static BUDGET: AtomicUsize = AtomicUsize::new(1_792 << 10);

/// What is left free at the end of a thread's stack: for the level that reaches the floor, and for making the error.
const RESERVE: usize = 128 << 10;

/// What a value may take however little seems to be left. musl reports only the part of the main thread's stack that
/// has been used so far.
const ALLOWANCE_MIN: usize = 64 << 10;

/// The error of a serializer that has reached its floor. Whoever has set the floor replaces it with [`too_deep`].
pub(super) const TOO_DEEP: &str = "the stack budget is used up";

/// Why a flavor stops postcard.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stop {
    #[error("{TOO_DEEP}")]
    TooDeep,
    #[error("the input has ended")]
    End,
}

pub(super) fn budget() -> usize {
    BUDGET.load(Ordering::Relaxed)
}

pub(super) fn set_budget(bytes: usize) {
    BUDGET.store(bytes, Ordering::Relaxed);
}

/// The part of a budget that this thread's stack has room for.
#[inline]
pub(super) fn allowance(budget: usize) -> usize {
    match stacker::remaining_stack() {
        // Nothing seems to be left on the stack of a coroutine, if that lies below the thread's own.
        None | Some(0) => budget,
        Some(left) => left.saturating_sub(RESERVE).max(ALLOWANCE_MIN).min(budget),
    }
}

/// Why a value is refused that needs more than so many bytes.
pub(super) fn too_deep(allowance: usize) -> String {
    format!(
        "it is nested so deeply that it needs more than {} KiB of stack: use a list instead of a chain, or see \
         `Encoding::set_stack_budget`",
        allowance >> 10
    )
}

/// The lowest address that the stack may reach. It grows downwards on every supported system.
#[derive(Debug, Clone, Copy)]
pub(super) struct Floor(usize);

impl Floor {
    /// Is never reached.
    pub(super) const NONE: Self = Self(0);

    #[inline]
    pub(super) fn below_here(allowance: usize) -> Self {
        Self(stack_address().saturating_sub(allowance))
    }

    #[inline]
    pub(super) fn is_reached(self) -> bool {
        stack_address() < self.0
    }
}

#[inline]
fn stack_address() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

/// postcard's input.
pub(super) struct Input<'de>(pub(super) de_flavors::Slice<'de>, pub(super) Floor);

impl<'de> de_flavors::Flavor<'de> for Input<'de> {
    type Remainder = &'de [u8];
    type PopError = Stop;
    type FinalizeError = Infallible;

    #[inline]
    fn pop(&mut self) -> Result<u8, Stop> {
        if self.1.is_reached() { Err(Stop::TooDeep) } else { self.0.pop().map_err(|UnexpectedEnd| Stop::End) }
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }

    #[inline]
    fn try_take_n(&mut self, len: usize) -> Result<&'de [u8], Stop> {
        self.0.try_take_n(len).map_err(|UnexpectedEnd| Stop::End)
    }

    fn finalize(self) -> Result<&'de [u8], Infallible> {
        self.0.finalize()
    }
}

/// MessagePack's input.
pub(super) struct Reader<'a, 'de> {
    pub(super) bytes: &'a mut &'de [u8],
    pub(super) floor: Floor,
    /// A type's own `Deserialize` may reword or swallow the error.
    pub(super) has_reached_floor: bool,
}

impl Read for Reader<'_, '_> {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.bytes.read(buffer)
    }

    /// Reads the first byte of every value.
    #[inline]
    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        if self.floor.is_reached() {
            self.has_reached_floor = true;
            return Err(io::ErrorKind::Other.into());
        }
        self.bytes.read_exact(buffer)
    }
}

/// postcard's output.
pub(super) struct Output(pub(super) Vec<u8>, pub(super) Floor);

impl ser_flavors::Flavor for Output {
    type Output = Vec<u8>;
    type PushError = Stop;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Stop> {
        if self.1.is_reached() {
            return Err(Stop::TooDeep);
        }
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        if self.1.is_reached() {
            return Err(Stop::TooDeep);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<Vec<u8>, Infallible> {
        Ok(self.0)
    }
}
