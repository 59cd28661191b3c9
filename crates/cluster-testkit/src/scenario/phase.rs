//! The phases of a node's process, and which acts are possible in each.

use super::Act;

/// How far the process of a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// There is no process.
    Down,
    /// The process runs, but its system has not started the node.
    Booting,
    Running,
    /// The process was told to stop, and has not exited.
    Leaving,
}

impl Act {
    /// Checks that the processes on which the act works are there to be worked on.
    ///
    /// # Errors
    /// Why the act would have no effect.
    pub(crate) fn check_phases(&self, phase_of: impl Fn(usize) -> Phase) -> Result<(), String> {
        use Phase::{Booting, Down, Leaving, Running};
        let require = |node: usize, phases: &[Phase]| match phase_of(node) {
            phase if phases.contains(&phase) => Ok(()),
            Booting => Err(format!("the system of node {node} has not started its node")),
            Leaving => Err(format!("node {node} is shutting down")),
            Down | Running => Err(format!("node {node} is not running")),
        };
        match *self {
            Self::Crash(node) | Self::Pause(node) | Self::HalfStop(node) | Self::BlockApplication(node) => {
                require(node, &[Booting, Running, Leaving])
            }
            Self::Leave(node) | Self::GoAway { node, .. } => require(node, &[Booting, Running]),
            Self::CloseLinks { node, .. } | Self::Transfer { from: node, .. } => require(node, &[Running, Leaving]),
            Self::PingPong { from, to, .. } => {
                [from, to].into_iter().try_for_each(|node| require(node, &[Running, Leaving]))
            }
            Self::Metadata { node, .. }
            | Self::Broadcast { node, .. }
            | Self::Burst { from: node, .. }
            | Self::Saturate { from: node, .. } => require(node, &[Running]),
            _ => Ok(()),
        }
    }
}
