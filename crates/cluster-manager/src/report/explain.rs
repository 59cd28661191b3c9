//! Explains why a member is in its state: what is known, from whom, since when, and what would change it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::{Grounds, Probing};
use cluster_pool::link::Link;
use cluster_pool::peer::PeerReport;
use cluster_pool::transport::Way;
use cluster_types::{Accusation, Event, EventKind, Evidence, Finding, HealthFault, Instant, NodeId, State};

/// Everything this node knows about a member, and why. Its `Display` is a few lines for people. Time spans end at the
/// moment of the question.
///
/// ```
/// use cluster_manager::explain::{ExplainError, Explanation, LinkReport};
/// use cluster_manager::Cluster;
///
/// // One line for an alert.
/// fn in_short(Explanation { grounds, link, .. }: &Explanation) -> String {
///     let link = match link {
///         Some(LinkReport { remote_addr, rtt, .. }) => format!("linked to {remote_addr}, round trip {rtt:?}"),
///         None => "no link".to_owned(),
///     };
///     format!("{} is {}: {link}", grounds.member.node(), grounds.member.state())
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// let own = cluster.explain(cluster.node()).await?;
/// assert_eq!(in_short(&own), "a is alive: no link");
/// println!("{own}"); // all of it
///
/// let stranger = cluster.explain(&"db-9".parse()?).await;
/// assert!(matches!(stranger, Err(ExplainError::Unknown { .. })));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Explanation {
    /// Whether it is this node itself.
    pub own: bool,
    /// When the question was asked, on this node's monotonic clock.
    pub at: Instant,
    /// What the membership core knows about the member, and on what grounds.
    pub grounds: Grounds,
    /// The last suspicion or failure, with its evidence, even if it was refuted since.
    pub verdict: Option<Event>,
    /// The last events about it, oldest first: at most 16.
    pub recent: Vec<Arc<Event>>,
    /// Why the last dial of a control link failed, if there has been no link since.
    pub link_failure: Option<String>,
    /// The control link, if there is one.
    pub link: Option<LinkReport>,
    /// The state of messages to it, if any were sent.
    pub peer: Option<PeerReport>,
}

/// The properties of a link that help to explain a member's state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkReport {
    /// The address that packets go to.
    pub remote_addr: SocketAddr,
    /// Round-trip time.
    pub rtt: Duration,
    /// Whether this node dialled it.
    pub outbound: bool,
    /// The path that its packets take.
    pub way: Way,
}

impl LinkReport {
    pub(crate) fn of(link: &Link) -> Self {
        Self { remote_addr: link.remote_addr(), rtt: link.rtt(), outbound: link.is_outbound(), way: link.way() }
    }
}

/// The number of recent events reported for one member.
pub(crate) const RECENT_MAX: usize = 16;

/// Why a member cannot be explained.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExplainError {
    /// This node has never heard of it, or has forgotten it since.
    #[error("{node} is not known here: it never joined, or was forgotten after it failed or left")]
    Unknown {
        /// The name.
        node: NodeId,
    },
    /// The node is shutting down, or has stopped.
    #[error("this node is shutting down")]
    ShuttingDown,
}

impl cluster_types::Blamed for ExplainError {
    fn blame(&self) -> cluster_types::Blame {
        cluster_types::Blame::CallerMisused
    }
}

/// Formats a time span for people.
fn span(span: Duration) -> String {
    match span.as_millis() {
        ms @ 0..1_000 => format!("{ms} ms"),
        ms @ 1_000..100_000 => format!("{:.1} s", ms as f64 / 1e3),
        ms @ 100_000..6_000_000 => format!("{} min", (ms + 30_000) / 60_000),
        ms => format!("{} h", (ms + 1_800_000) / 3_600_000),
    }
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Grounds { member, held_for, .. } = &self.grounds;
        let claim = &member.claim;
        let own = if self.own { " (this node)" } else { "" };
        write!(f, "{}{own} at {}", claim.node, claim.addr)?;
        claim.facts.also_at().map_or(Ok(()), |second| write!(f, " and {second}"))?;
        writeln!(f, " is {} for {}", claim.state, span(*held_for))?;
        writeln!(f, "  incarnation  {}, boot id {}", claim.incarnation.get(), claim.life)?;
        self.fmt_observed(f)?;
        self.fmt_case(f)?;
        if let Some(event) = &self.verdict {
            let ago = span(self.at.since(event.at));
            if let EventKind::Suspected(_, evidence) | EventKind::Failed(_, evidence) = &event.kind {
                writeln!(f, "  evidence     {} {ago} ago: {}", event.kind.as_str(), sentence(evidence))?;
            }
        }
        if let Some(peer) = &self.peer {
            let account = peer.to_string();
            let mut lines = account.trim_end().lines();
            writeln!(f, "  messages     {}", lines.next().unwrap_or_default())?;
            lines.try_for_each(|line| writeln!(f, "             {line}"))?;
        }
        if !self.recent.is_empty() {
            writeln!(f, "  history")?;
        }
        self.recent.iter().try_for_each(|event| {
            writeln!(f, "    {:>8} ago  {}", span(self.at.since(event.at)), event_text(&event.kind))
        })
    }
}

impl Explanation {
    /// What this node itself observes of the member.
    fn fmt_observed(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grounds = &self.grounds;
        writeln!(
            f,
            "  observers    {}",
            if grounds.observers.is_empty() { "nobody".into() } else { names(&grounds.observers) }
        )?;
        if let Some(offset) = grounds.clock_offset {
            writeln!(f, "  clock        {offset} {}", if self.own { "most others" } else { "this node's" })?;
        }
        if self.own {
            return writeln!(f, "  local health {} of 8 (0 is healthiest)", grounds.local_health);
        }
        match &self.link {
            Some(LinkReport { remote_addr, rtt, outbound, way }) => {
                let how = if *outbound { "dialled from here" } else { "dialled from there" };
                writeln!(f, "  link         up to {remote_addr}, {how}, round trip {:.1} ms", rtt.as_secs_f64() * 1e3)?;
                match way {
                    Way::OtherPort => writeln!(
                        f,
                        "               from another port: the path from the usual one is dead, and the host is alive"
                    )?,
                    Way::Tcp => writeln!(f, "               over TCP: UDP does not get through")?,
                    _ => {}
                }
            }
            None if self.link_failure.is_some() => {
                writeln!(f, "  link         none: {}", self.link_failure.as_deref().unwrap_or_default())?
            }
            None if grounds.unreachable => writeln!(f, "  link         none: it could not be dialled")?,
            None => writeln!(f, "  link         none")?,
        }
        match grounds.last_sign {
            Some(ago) => write!(f, "  heard        {} ago", span(ago))?,
            None => write!(f, "  heard        not probed by this node: its state is reported by other members")?,
        }
        if let Some(phi) = grounds.phi_milli {
            write!(f, ", phi {:.1} (overdue at 8)", phi as f64 / 1e3)?;
        }
        writeln!(f)?;
        if grounds.deaf {
            writeln!(f, "  deaf         its packets arrive, but it hears no member: check its inbound firewall rules")?;
        }
        if grounds.unhealthy {
            writeln!(f, "  application  says that it is unhealthy")?;
        }
        match grounds.probing {
            Some(Probing::Direct) => writeln!(f, "  probe        in flight, direct"),
            Some(Probing::Indirect) => writeln!(f, "  probe        in flight, indirect"),
            Some(Probing::Helping) => writeln!(f, "  probe        in flight, for another member"),
            None => Ok(()),
        }
    }

    /// The case against the member, and when it is decided.
    fn fmt_case(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grounds = &self.grounds;
        if let Some(evidence) = &grounds.evidence {
            writeln!(f, "  suspected    {}", sentence(evidence))?;
        }
        for vote in &grounds.votes {
            let (accuser, silence, unanswered) = (&vote.accuser, span(vote.silence), span(vote.unanswered));
            writeln!(f, "    {accuser} heard it {silence} ago and has had no reply to probes for {unanswered}")?;
        }
        if let Some(left) = grounds.fails_in {
            let votes = grounds.votes.len();
            writeln!(
                f,
                "  outlook      declared failed in {} unless it answers (votes: {votes}; more shorten the wait)",
                span(left)
            )?;
        }
        if let Some(left) = grounds.forgotten_in {
            let state = match grounds.member.state() {
                State::Left => "left",
                State::Away => "went away",
                _ => "failed",
            };
            writeln!(f, "  forgotten    in {}, since it {state}", span(left))?;
        }
        Ok(())
    }
}

/// Formats evidence as a sentence.
fn sentence(evidence: &Evidence) -> String {
    let how = match evidence.accusation {
        Accusation::ProbeUnanswered => "probed from here with no reply",
        Accusation::Phi => "overdue, then probed from here with no reply",
        Accusation::Gossip => "reported by others",
        Accusation::ProcessEnded => "its kernel says that its process has ended",
        Accusation::NotBack => "it did not return from its restart in time",
        other => other.as_str(),
    };
    let mut words = format!("{how}; silent for {}", span(evidence.silence));
    if !evidence.accusers.is_empty() {
        words += &format!("; suspected by {}", names(&evidence.accusers));
        if evidence.accusation != Accusation::ProcessEnded {
            words += &format!(" ({} needed for the shortest timeout)", evidence.votes_needed);
        }
    }
    if evidence.helpers_asked > 0 {
        words += &format!(
            "; {} of {} indirect probes got no answer either",
            evidence.helpers_agreed, evidence.helpers_asked
        );
    }
    words += match evidence.finding.filter(|_| evidence.accusation != Accusation::ProcessEnded) {
        Some(Finding::ProcessEnded) => "; its kernel says that its process has ended",
        Some(Finding::ProcessHangs) => "; its kernel answers and its process does not: it is stopped, or hangs",
        Some(Finding::MachineSilent) => "; not even its kernel answers: the machine is down or unreachable",
        _ => "",
    };
    if evidence.send_refused {
        words += "; the system refused to send to it";
    }
    if evidence.local_health > 0 {
        words += &format!("; own local health {} of 8", evidence.local_health);
    }
    words
}

/// Formats an event about the member that is being explained.
fn event_text(kind: &EventKind) -> String {
    let detail = match kind {
        EventKind::Suspected(_, evidence) | EventKind::Failed(_, evidence) if evidence.accusers.is_empty() => {
            format!("silent for {}", span(evidence.silence))
        }
        EventKind::Suspected(_, evidence) | EventKind::Failed(_, evidence) => {
            format!("silent for {}, suspected by {}", span(evidence.silence), names(&evidence.accusers))
        }
        EventKind::LinkUp { addr, .. } => addr.to_string(),
        EventKind::LinkDown { reason, .. } | EventKind::Conflict { reason, .. } => reason.replace('\n', "\\n"),
        EventKind::HealthCheckFailed { fault: HealthFault::Overdue { phi_milli }, .. } => {
            format!("phi {:.1}", *phi_milli as f64 / 1e3)
        }
        EventKind::HealthCheckFailed { fault: HealthFault::Unhealthy, .. } => "its application is unhealthy".into(),
        EventKind::Broadcast { payload, .. } => format!("{} bytes", payload.len()),
        EventKind::FeatureOff { feature, .. } => format!("it does not support {feature}"),
        _ => return kind.as_str().to_owned(),
    };
    format!("{}: {detail}", kind.as_str())
}

#[cfg(test)]
mod tests;
