//! The project's own campaigns against its membership and leases. Tests of a user's system need none of them.

#[doc(hidden)]
pub mod leaders;
#[doc(hidden)]
pub mod liars;
#[cfg(feature = "planted")]
#[doc(hidden)]
pub mod planted;
#[doc(hidden)]
pub mod returns;
#[doc(hidden)]
pub mod standings;
#[doc(hidden)]
pub mod verdicts;
