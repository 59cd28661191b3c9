//! What this node says about itself, its wall clock, and other processes with its name.

use std::net::SocketAddr;

use cluster_failure::LocalHealth;
use cluster_sites::planted;
use cluster_types::{Claim, Incarnation, Instant, Life, Metadata};

use crate::broadcast::Rank;
use crate::swim::Swim;
use crate::swim::known::clocks::ClockOffset;
use crate::swim::members::adopting::ZONE_KEY;
use crate::swim::output::PeerInfo;
use crate::swim::shared::own::hello_proof;

impl Swim {
    /// This node's own claim.
    #[must_use]
    pub const fn own(&self) -> &Claim {
        &self.shared.own
    }

    /// What this node says about itself in a hello.
    #[must_use]
    pub fn as_peer(&self) -> PeerInfo {
        let proof = hello_proof(&self.shared.own, self.shared.own_proof.as_ref());
        PeerInfo { proof, ..PeerInfo::from(&self.shared.own) }
    }

    /// Signs this node's claim again. Call it when its credentials have changed.
    pub fn resign(&mut self, now: Instant) {
        self.shared.publish_own();
        self.flush(now);
    }

    /// This node's own metadata.
    #[must_use]
    pub const fn own_metadata(&self) -> &Metadata {
        &self.shared.own_metadata
    }

    /// Replaces this node's metadata and announces the change.
    pub fn set_metadata(&mut self, now: Instant, metadata: Metadata) {
        self.shared.plan.insert(now, &self.shared.own.node, metadata.value(ZONE_KEY).unwrap_or_default());
        self.shared.own_metadata = metadata;
        if planted!(MetadataNotTold) {
            return self.shared.publish_own();
        }
        self.shared.own.meta_version += 1;
        self.shared.publish_own();
        self.gossip().queue_own_claim(Rank::Membership);
        self.flush(now);
    }

    /// Whether the application is healthy, as it last said.
    #[must_use]
    pub const fn is_application_healthy(&self) -> bool {
        self.shared.app_healthy
    }

    /// Sets whether the application is healthy. A process whose application hangs still answers probes, so its answers
    /// carry this flag.
    pub fn set_application_health(&mut self, healthy: bool) {
        self.shared.app_healthy = healthy;
    }

    /// How little this node trusts its own judgement, from 0 (it trusts it fully) to 8.
    #[must_use]
    pub const fn local_health(&self) -> LocalHealth {
        self.shared.health
    }

    /// Sets the wall clock, in milliseconds since 1970.
    ///
    /// No member admits a node whose incarnation is more than a day in the future. If this node has not met any member,
    /// it takes a new incarnation from the corrected clock.
    pub fn set_wall_clock(&mut self, now: Instant, unix_ms: u64) {
        self.shared.wall_clock.set(now, unix_ms);
        if self.shared.view.len() == 0
            && self.shared.links.is_empty()
            && !self.shared.own.incarnation.is_plausible(unix_ms)
        {
            self.shared.wall_clock.forget_steps_back();
            self.shared.own.incarnation = Incarnation::from_unix_ms(unix_ms);
            self.shared.publish_own_withdrawing(true);
        }
    }

    /// How far this node's clock is from those of its subjects, if most of them differ from it by more than a minute.
    #[must_use]
    pub fn clock_offset(&self) -> Option<ClockOffset> {
        self.shared.clock_offset()
    }

    /// Checks whether another process with this node's name runs at `addr`, as was reported. `yields` if members
    /// reject this node because of that process, and none talks to it.
    pub fn find_rival(&mut self, now: Instant, addr: SocketAddr, yields: bool) {
        self.trust().find_rival(now, addr, yields);
    }

    /// Handles the result of [`Output::FindRival`](crate::Output::FindRival): the life and incarnation of the process
    /// that answered at `addr` under this node's name. `None` if there was none, or no path to it. The driver must have
    /// checked the certificate of that process itself.
    pub fn handle_rival(&mut self, addr: SocketAddr, found: Option<(Life, Incarnation)>) {
        self.trust().handle_rival(addr, found);
    }
}
