//! The project's own scenarios and campaigns, which the program `cluster-sim` and the tests of this package run.
//!
//! The [`catalogue`] has the scenarios by name, and [`bugs`] says which of them finds each planted bug. Each other
//! module is one campaign against membership or leases.

pub mod bugs;
pub mod catalogue;
pub mod leaders;
pub mod liars;
pub mod returns;
pub mod standings;
pub mod verdicts;
