//! What version 0.1 offered under other names. Programs written for it keep compiling; new ones use the new names.

use cluster_types::{Life, NodeId};

/// A source of reports that a process has ended.
#[deprecated(since = "0.2.0", note = "nothing uses it: see `ExitCheck`")]
pub trait DeathWatch: std::fmt::Debug + Send {
    /// Takes the next process that has ended.
    fn poll_death(&mut self) -> Option<(NodeId, Life)>;
}
