//! What this node knows about a member, and on what grounds.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Evidence, Instant, Member, NodeId, State};

use crate::swim::Swim;
use crate::swim::known::clocks::ClockOffset;
use crate::swim::known::view::MemberRecord;
use crate::swim::members::reaping::reap_at;
use crate::swim::probe::round::Probing;
use crate::swim::shared::assessment::Assessment;
use crate::wire::Vote;

/// What the core knows about one member. Durations are as of the moment of the call.
///
/// ```
/// use cluster_gossip::Prejoined;
/// use cluster_gossip::{Grounds, PeerInfo, Probing, SwimConfig};
/// use cluster_gossip::types::{Claim, Incarnation, Instant, Life, NodeId, Seed, State};
/// use std::collections::BTreeSet;
///
/// let (boot_ms, mut now) = (1_795_000_000_000, Instant::ORIGIN);
/// let alive = |node: &NodeId, port| {
///     let addr = std::net::SocketAddr::from(([10, 0, 0, 1], port));
///     Claim::alive(node.clone(), Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms), addr)
/// };
///
/// // The core of a, in a cluster of two. There is a link to b.
/// let (a, b): (NodeId, NodeId) = ("a".parse()?, "b".parse()?);
/// let claims = [alive(&a, 1), alive(&b, 2)];
/// let both = Prejoined::new(SwimConfig::lan(), &"demo".parse()?, &claims, Seed::new(1), now);
/// let mut swim = both.core_of(claims[0].clone(), boot_ms, Seed::new(1), now);
/// swim.handle_link_up(now, PeerInfo::from(&claims[1]));
///
/// // Nothing that a sends arrives, so b does not answer its probes and is suspected.
/// let mut probed = BTreeSet::new();
/// let grounds: Grounds = loop {
///     now = now.max(swim.next_deadline());
///     swim.handle_timeout(now);
///     while swim.poll_output().is_some() {}
///     let grounds = swim.explain(now, &b).expect("b is a member");
///     if grounds.member.state() == State::Suspect {
///         break grounds;
///     }
///     probed.extend(grounds.probing);
/// };
/// assert_eq!(probed, BTreeSet::from([Probing::Direct, Probing::Indirect]));
/// assert_eq!(grounds.votes[0].accuser, a);
/// assert!(grounds.fails_in.is_some(), "it has time left to refute");
/// # Ok::<(), cluster_gossip::types::IdError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
#[doc(alias = "diagnostics")]
pub struct Grounds {
    /// The member's record.
    pub member: Arc<Member>,
    /// How long it has been in its current state.
    pub held_for: Duration,
    /// Its observers, which may vote on it.
    pub observers: Vec<NodeId>,
    /// Whether there is a control link to it.
    pub linked: bool,
    /// How long ago this node last had a sign of life from it, if this node watches it, probes it or is linked to it.
    pub last_sign: Option<Duration>,
    /// Smoothed round-trip time of its answers.
    pub rtt: Option<Duration>,
    /// How unusual its silence is, in thousandths of phi, if this node probes it. It is overdue at 8,000.
    pub phi_milli: Option<u64>,
    /// Whether it says that its application is unhealthy.
    pub unhealthy: bool,
    /// Whether it says that it hears no member. Its packets are then no signs of life.
    pub deaf: bool,
    /// How far its wall clock is from this node's, if this node observes it and they differ by more than a minute. For
    /// this node itself, see [`Swim::clock_offset`].
    pub clock_offset: Option<ClockOffset>,
    /// Whether dialling it has failed and no link has come up since.
    pub unreachable: bool,
    /// How this node is probing it at the moment.
    pub probing: Option<Probing>,
    /// All evidence against it, while it is suspected.
    pub evidence: Option<Evidence>,
    /// Each accuser's vote, while it is suspected.
    pub votes: Vec<Vote>,
    /// How soon it is declared failed if the evidence stays the same, while it is suspected.
    pub fails_in: Option<Duration>,
    /// How little this node trusts its own judgement, from 0 (it trusts it fully) to 8. A verdict that lacks votes
    /// waits six failure timeouts more for each point.
    pub local_health: u8,
    /// How soon it is forgotten, if it is away, failed or left.
    pub forgotten_in: Option<Duration>,
}

impl Swim {
    /// What this node knows about a member or about itself, and why. `None` if it does not know the node.
    #[must_use]
    pub fn explain(&self, now: Instant, node: &NodeId) -> Option<Grounds> {
        let (member, known) = if *node == self.shared.own.node {
            let member =
                Member::new(self.shared.own.clone(), Instant::START).with_metadata(self.shared.own_metadata.clone());
            (Arc::new(member), None)
        } else {
            let known = self.shared.view.get(node)?;
            (Arc::clone(&known.member), Some(known))
        };
        let contact = known.and_then(MemberRecord::contact);
        let suspect = known.filter(|known| known.state() == State::Suspect);
        let votes = contact.filter(|_| suspect.is_some()).map(|contact| contact.suspicion.votes(now));
        let assessment = suspect.and_then(|_| self.shared.assessment(now, node));
        Some(Grounds {
            held_for: now.since(member.since),
            observers: self.shared.plan.observers_of(node),
            linked: self.shared.links.has(node),
            last_sign: contact.map(|contact| now.since(contact.last_sign)),
            rtt: contact.and_then(|contact| contact.rtt.smoothed()),
            phi_milli: contact.and_then(|contact| contact.heartbeat.as_ref()).map(|heartbeat| heartbeat.phi_milli(now)),
            unhealthy: contact.is_some_and(|contact| contact.unhealthy),
            deaf: contact.is_some_and(|contact| contact.deaf),
            clock_offset: match known {
                Some(_) => contact.filter(|_| self.observes(node)).and_then(|it| self.shared.wall_clock.offset_of(it)),
                None => self.clock_offset(),
            },
            unreachable: self.shared.links.is_unreachable(node),
            probing: self.prober.probing(node),
            evidence: assessment.as_ref().map(Assessment::evidence),
            votes: votes.unwrap_or_default(),
            fails_in: assessment.and_then(|assessment| assessment.due()).map(|due| due.at.since(now)),
            local_health: self.shared.health.score(),
            forgotten_in: reap_at(&self.shared.view, &self.shared.config, node).map(|at| at.since(now)),
            member,
        })
    }
}
