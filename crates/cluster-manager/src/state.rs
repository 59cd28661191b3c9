//! What outlives a process: the state file, and the members that it remembers.

pub(crate) mod absentees;
pub(crate) mod peer_cache;
pub(crate) mod state_file;
