//! The phases of a shutdown, in a fixed order, each with a time limit and a report.

use std::fmt;
use std::time::Duration;

/// A step of the shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The node tells every linked member that it leaves, and waits for their acknowledgements. At most 5 s.
    Leave,
    /// The membership loop stops, and with it discovery and the renewal of certificates. At most 0.75 s, which only a
    /// busy machine needs.
    Gossip,
    /// The health checker stops.
    Health,
    /// Handlers and open streams finish, and the data of finished streams arrives, in the time that is left. Then every
    /// connection and the socket close.
    Connections,
    /// The registry forgets its members.
    Registry,
    /// The event channel closes: subscribers receive the remaining events, then the end.
    Events,
}

impl Phase {
    /// Every phase, in order.
    pub const ALL: [Self; 6] =
        [Self::Leave, Self::Gossip, Self::Health, Self::Connections, Self::Registry, Self::Events];

    /// The word used in reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leave => "leave",
            Self::Gossip => "gossip",
            Self::Health => "health",
            Self::Connections => "connections",
            Self::Registry => "registry",
            Self::Events => "events",
        }
    }

    /// The longest it may take, if that is not all the time that is left.
    pub(crate) const fn limit(self) -> Option<Duration> {
        match self {
            Self::Leave => Some(Duration::from_secs(5)),
            Self::Connections => None,
            Self::Gossip => Some(Duration::from_millis(750)),
            Self::Health | Self::Registry | Self::Events => Some(Duration::from_millis(250)),
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How one phase went.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PhaseReport {
    /// The phase.
    pub phase: Phase,
    /// How long it took.
    pub took: Duration,
    /// Whether it completed within its limit.
    pub ok: bool,
    /// For [`Phase::Leave`]: how many members acknowledged, and how many were told.
    pub acks: Option<(usize, usize)>,
}

/// How a shutdown went.
///
/// ```
/// use cluster_manager::shutdown::{Phase, PhaseReport, ShutdownError, ShutdownReport};
/// use cluster_manager::Cluster;
/// use std::time::Duration;
///
/// fn advice(report: &ShutdownReport) -> Option<&'static str> {
///     let PhaseReport { phase, .. } = report.phases.iter().find(|phase| !phase.ok)?;
///     Some(match phase {
///         Phase::Leave => "not every member has acknowledged that this node leaves",
///         Phase::Connections => "streams were still open: end them when the node winds down",
///         _ => "this machine is overloaded",
///     })
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// match cluster.shutdown(Duration::from_secs(5)).await.into_result() {
///     Ok(report) => assert_eq!(advice(&report), None),
///     Err(ShutdownError { report }) => eprintln!("{:?}\n{report}", advice(&report)),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ShutdownReport {
    /// The six phases, in order.
    pub phases: Vec<PhaseReport>,
    /// The shards that were not saved in time, or whose saved state no other member took.
    pub shards_dropped: u64,
}

/// A shutdown in which at least one phase was cut short, or the state of a shard was dropped. Everything is closed all the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the shutdown was cut short in: {}", words(.report))]
pub struct ShutdownError {
    /// How each phase went.
    pub report: ShutdownReport,
}

fn words(report: &ShutdownReport) -> String {
    let cut = report.phases.iter().filter(|phase| !phase.ok);
    cut.map(|phase| format!("{} (after {} ms)", phase.phase.as_str(), phase.took.as_millis()))
        .chain(report.loss().map(|loss| format!("shards ({loss})")))
        .collect::<Vec<_>>()
        .join(", ")
}

impl cluster_types::Blamed for ShutdownError {
    fn blame(&self) -> cluster_types::Blame {
        cluster_types::Blame::EnvironmentFailed
    }
}

impl ShutdownReport {
    /// A report in which these phases were cut short, for a mock to return. No phase has taken any time. Assign to the
    /// other fields that the test is about.
    #[must_use]
    pub fn for_test(cut_short: &[Phase]) -> Self {
        let report = |phase| PhaseReport { phase, took: Duration::ZERO, ok: !cut_short.contains(&phase), acks: None };
        Self { phases: Phase::ALL.map(report).into(), shards_dropped: 0 }
    }

    /// Returns the report if it is [clean](Self::is_clean).
    ///
    /// # Errors
    /// A phase was cut short: open streams were aborted, the data of a finished one was cut, or members did not
    /// acknowledge that this node leaves. Or the state of a shard was dropped.
    pub fn into_result(self) -> Result<Self, ShutdownError> {
        if self.is_clean() { Ok(self) } else { Err(ShutdownError { report: self }) }
    }

    /// Whether every phase completed within its limit, and no shard's state was dropped.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.phases.iter().all(|phase| phase.ok) && self.shards_dropped == 0
    }

    fn loss(&self) -> Option<String> {
        let count = self.shards_dropped;
        (count > 0).then(|| {
            format!("the state of {count} shards was dropped: it takes more time to save, or another member to take it")
        })
    }
}

impl fmt::Display for ShutdownReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(loss) = self.loss() {
            writeln!(f, "{loss}")?;
        }
        for PhaseReport { phase, took, ok, acks } in &self.phases {
            let how = if *ok { "done" } else { "cut short" };
            write!(f, "{:<12} {how:<10} {:>6} ms", phase.as_str(), took.as_millis())?;
            if let Some((acknowledged, asked)) = acks {
                write!(f, "  {acknowledged} of {asked} members acknowledged")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(cut: &[Phase]) -> ShutdownReport {
        let phase = |(i, phase): (usize, Phase)| PhaseReport {
            phase,
            took: Duration::from_millis(i as u64 * 100),
            ok: !cut.contains(&phase),
            acks: (phase == Phase::Leave).then_some((2, 3)),
        };
        ShutdownReport { phases: Phase::ALL.into_iter().enumerate().map(phase).collect(), shards_dropped: 0 }
    }

    #[test]
    fn a_report_reads_as_a_table_and_what_was_cut_short_is_an_error() {
        assert!(report(&[]).into_result().is_ok());
        let cut = report(&[Phase::Leave, Phase::Connections]);
        let error = cut.clone().into_result().unwrap_err();
        assert_eq!(error.report, cut);
        insta::assert_snapshot!(format!("{cut}\n{error}"));
    }
}
