//! Passes what happens on control links to the engine.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_gossip::{PeerInfo, Proof, Seal as _};
use cluster_pool::Hello;
use cluster_pool::hello::HelloError;
use cluster_pool::link::Link;
use cluster_pool::pool::{DialError, InboundRequest, PoolEvent};
use cluster_pool::transport::CloseCode;
use cluster_sites::planted;
use cluster_types::{EventKind, Instant, JoinFailure, NodeId};

use super::{Driver, reach};
use crate::engine::DialFailure;
use crate::joining::clock_skew;
use crate::joining::join::SeedFailure;

impl Driver {
    pub(super) fn handle_pool(&mut self, now: Instant, event: PoolEvent) {
        match event {
            PoolEvent::LinkUp(link) => self.handle_link_up(now, link),
            // The end of a link may be reported after its successor has come up.
            PoolEvent::LinkDown { link, .. } if self.links.get(link.node()).is_none_or(|l| l.id() != link.id()) => {
                cluster_sites::reachable!(crate::sites::LINK_END_IS_LATE);
            }
            PoolEvent::LinkDown { link, reason, .. } => {
                cluster_sites::always!(crate::sites::ENDED_LINK_IS_DEAD, link.is_dead());
                self.links.remove(link.node());
                self.reach.forget(link.node());
                self.whereabouts.seeds.release(link.remote_addr());
                self.note_link_of(link.node());
                self.note(
                    now,
                    EventKind::LinkDown { node: link.node().clone(), incarnation: link.remote().incarnation, reason },
                );
                if !planted!(ForgetLinkDown) {
                    self.engine.handle_link_down(now, link.node(), link.life());
                }
            }
            PoolEvent::Dialled { target, outcome } => {
                if let Ok(link) = &outcome
                    && !self.links.contains_key(link.node())
                    && !link.is_dead()
                {
                    self.handle_link_up(now, link.clone());
                }
                if target.node.is_none() {
                    self.seed_dials = self.seed_dials.saturating_sub(1);
                    self.whereabouts.note_dialled(target.addr, &outcome);
                }
                let by_stranger = self.is_of_failed(&target) && outcome.as_ref().is_err_and(|error| is_stranger(error));
                let outcome = match outcome {
                    Ok(link) => self.apart(&link).map_or_else(|| Ok(link.node().clone()), Err),
                    Err(error) => Err(self.confined(target.addr, &error).unwrap_or_else(|| failure(&error))),
                };
                if let Err(error) = &outcome {
                    tracing::debug!(addr = %target.addr, ?error, "dial failed");
                }
                self.engine.handle_dialled(now, &target, outcome);
                if let Some(node) = target.node.filter(|_| by_stranger) {
                    self.engine.note_stranger(now, &node);
                }
            }
            // A datagram from a former life must not count as one from the present life.
            PoolEvent::Datagram { link, .. } if self.links.get(link.node()).is_none_or(|l| l.life() != link.life()) => {
                cluster_sites::reachable!(crate::sites::FORMER_LIFE_SPOKE);
            }
            PoolEvent::Datagram { link, bytes } => self.engine.handle_datagram(now, link.node(), &bytes),
            PoolEvent::SendRefused { addr } => {
                let there: Vec<NodeId> = self
                    .links
                    .values()
                    .filter(|link| link.remote_addr() == addr)
                    .map(|link| link.node().clone())
                    .collect();
                there.iter().for_each(|node| self.engine.handle_send_refused(now, node));
            }
            PoolEvent::Request(request) => self.handle_request(now, request),
            _ => tracing::debug!("unknown pool event"),
        }
    }

    /// Why a peer that was dialled cannot be accepted: its clock or this node's is wrong.
    pub(super) fn apart(&self, link: &Link) -> Option<DialFailure> {
        let own = &self.engine.swim().own().node;
        let reason = clock_skew::reason(link.remote(), own, self.clock.latest_unix_ms())?;
        Some(DialFailure::Reason(SeedFailure { failure: JoinFailure::Clock, reason }))
    }

    /// Why a dial had to fail, if this node is bound to loopback and the address is on another machine.
    fn confined(&self, addr: SocketAddr, error: &DialError) -> Option<DialFailure> {
        let bound = self.pool.local_addr();
        (bound.ip().is_loopback() && !addr.ip().is_loopback() && !self.clock.has_address(addr.ip())).then(|| {
            let reason = format!(
                "this node is bound to {bound}, and loopback reaches no other machine: bind an address of the network"
            );
            DialFailure::Reason(SeedFailure { reason, ..error.into() })
        })
    }

    fn handle_link_up(&mut self, now: Instant, link: Link) {
        if self.apart(&link).is_some() || self.has_lost_name() {
            return link.close(CloseCode::REFUSED);
        }
        let peer = peer_info(&link);
        // A certificate can only be rejected here if it expired just after the handshake. The core requests it when it
        // is needed.
        let _ = self.seal.learn(&link.remote_certificate());
        if let Some(look) = self.reach.look_for(&self.pool, &link) {
            self.spawner.spawn(Box::pin(self.tasks.track_future(look)));
        }
        let former = self.links.insert(peer.node.clone(), link);
        if former.is_none_or(|former| former.life() != peer.life) {
            let PeerInfo { node, incarnation, addr, .. } = peer.clone();
            self.note(now, EventKind::LinkUp { node, incarnation, addr });
        }
        let node = peer.node.clone();
        self.engine.handle_link_up(now, peer);
        self.note_link_of(&node);
    }

    fn handle_request(&mut self, now: Instant, request: InboundRequest) {
        if request.frame.kind == reach::KIND {
            self.reach.note_report(request.link.node(), &request.frame.body);
            return request.answer(reach::KIND, Vec::new());
        }
        if request.frame.kind == cluster_gossip::internal::keys::KIND {
            return self.keys.handle_request(request);
        }
        if request.frame.kind == crate::services::keys::KeySpace::FABRIC.kind {
            return self.leases.announcements().handle_request(request);
        }
        let peer = peer_info(&request.link);
        let answer = self.engine.handle_request(now, &peer, request.frame.kind, &request.frame.body);
        // A request that cannot be answered is dropped, which resets its stream.
        if let Some((kind, body)) = answer {
            request.answer(kind, body);
        }
    }
}

fn peer_info(link: &Link) -> PeerInfo {
    let Hello { node, life, incarnation, addr, facts, meta_version, proof, .. } = link.remote().clone();
    PeerInfo { node, life, incarnation, addr, meta_version, facts, proof: Proof::from_bytes(&proof) }
}

/// Whether a node answered that is not the one dialled.
fn is_stranger(error: &DialError) -> bool {
    matches!(error, DialError::Hello(HelloError::WrongNode { .. } | HelloError::Myself))
        || SeedFailure::from(error).failure == JoinFailure::OtherCluster
}

pub(super) fn failure(error: &Arc<DialError>) -> DialFailure {
    match &**error {
        DialError::Hello(HelloError::NameTaken { holder }) => DialFailure::NameTaken { holder: *holder },
        DialError::Hello(HelloError::Myself) => DialFailure::Myself,
        other => DialFailure::Reason(SeedFailure::from(other)),
    }
}
