//! Input from the network: it is decoded, counted if it is invalid, and passed on to the layer in charge.

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use crate::sites;
use crate::swim::Swim;
use crate::swim::output::{PeerInfo, RequestToken};
use crate::wire::{Answer, Datagram, DatagramKind, Read, Request, WireError};

impl Swim {
    /// Handles a datagram that arrived over the control link from `from`.
    pub fn handle_datagram(&mut self, now: Instant, from: &NodeId, bytes: &[u8]) {
        let datagram = match Datagram::decode(bytes) {
            Ok(datagram) => datagram,
            Err(error) => {
                self.handle_unreadable(now, from, &error);
                return self.flush(now);
            }
        };
        if *from == self.shared.own.node {
            return;
        }
        let Datagram { kind, seq, target, turn, unhealthy, deaf, unix_s, updates, broadcasts, skipped } = datagram;
        self.shared.stats.unknown += skipped;
        if kind == DatagramKind::Ack {
            self.prober().handle_ack(now, from, seq, turn, unhealthy);
        }
        if let Some(unix_s) = unix_s
            && let Some(known) = self.shared.view.get_mut(from)
        {
            known.ensure_contact().note_clock(now, unix_s);
        }
        self.verdicts().note_packet(now, from, deaf);
        for update in updates {
            self.exchange().learn(now, update, from);
        }
        for (broadcast, proof) in broadcasts {
            self.trust().handle_broadcast(now, broadcast, proof, from);
        }
        match kind {
            DatagramKind::Ping => self.gossip().send(now, from, DatagramKind::Ack, seq, None),
            // Any packet from the target ends its rounds: see `close_rounds`.
            DatagramKind::Ack | DatagramKind::Gossip => {}
            DatagramKind::PingReq => {
                if let Some(target) = target {
                    self.verdicts().handle_ping_req(now, from, seq, &target);
                }
            }
            DatagramKind::Relayed => self.verdicts().handle_relayed(now, seq, from),
            DatagramKind::Nack => self.prober().handle_nack(seq, from),
            DatagramKind::Leave => self.exchange().handle_leave(now, from, seq, turn),
            DatagramKind::LeaveAck => {
                if let Some(leave) = &mut self.shared.leaving {
                    leave.note_acked(from);
                }
            }
        }
        self.flush(now);
    }

    /// Handles a request that arrived on a stream of the control link from `peer`. Returns the answer, or `None` if the
    /// request is invalid.
    pub fn handle_request(&mut self, now: Instant, peer: &PeerInfo, kind: u16, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        let answer = match Request::decode(kind, body) {
            Ok(Read { value: request, skipped }) => {
                self.shared.stats.unknown += skipped;
                let is_deaf = self.shared.view.contact(&peer.node).is_some_and(|contact| contact.deaf);
                self.verdicts().note_packet(now, &peer.node, is_deaf);
                self.exchange().answer(now, peer, request)
            }
            Err(error) => {
                self.handle_unreadable(now, &peer.node, &error);
                error.is_unknown_kind().then_some(Answer::Unsupported)
            }
        };
        self.flush(now);
        answer.map(|answer| answer.encode())
    }

    /// Handles the outcome of a request by this node: the answer, or the reason why there is none.
    pub fn handle_answer(&mut self, now: Instant, token: RequestToken, outcome: Result<(u16, Vec<u8>), String>) {
        let Some(pending) = self.shared.outbox.take_pending(token) else {
            return;
        };
        let answer = outcome.and_then(|(kind, body)| match Answer::decode(kind, &body) {
            Ok(Read { value: answer, skipped }) => {
                self.shared.stats.unknown += skipped;
                self.verdicts().note_sign(now, &pending.to);
                Ok(answer)
            }
            Err(error) => {
                self.handle_unreadable(now, &pending.to, &error);
                Err(error.to_string())
            }
        });
        self.exchange().finish_request(now, pending, answer);
        self.exchange().complete_first_view(now);
        self.flush(now);
    }

    /// Something could not be decoded. An unknown kind comes from a later version and is a sign of life like any other.
    /// Anything else is held against the sender.
    fn handle_unreadable(&mut self, now: Instant, from: &NodeId, error: &WireError) {
        if error.is_unknown_kind() {
            reachable!(sites::UNKNOWN_KIND);
            self.shared.stats.unknown += 1;
            self.verdicts().note_sign(now, from);
        } else {
            self.shared.stats.malformed += 1;
            self.trust().note_violation(now, from);
        }
    }
}
