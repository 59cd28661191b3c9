//! What a user's programs see of a simulated world: a machine or a client, and the ways in which a program may end.

pub(crate) mod client;
pub(crate) mod errors;
pub(crate) mod node;
pub(crate) mod successes;
pub(crate) mod system;

pub(crate) use client::{ClientProgram, SimClient};
pub(crate) use errors::{ProgramError, ProgramErrors};
pub(crate) use node::{Live, SimNode};
pub(crate) use system::System;
