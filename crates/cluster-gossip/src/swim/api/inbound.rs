//! Input from the network: it is decoded, counted if it is invalid, and passed on to the module in charge.

use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use crate::sites;
use crate::swim::{PeerInfo, RequestToken, Swim};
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
        if *from == self.own.node {
            return;
        }
        let Datagram { kind, seq, target, turn, unhealthy, deaf, unix_s, updates, broadcasts, skipped } = datagram;
        self.stats.unknown += skipped;
        if kind == DatagramKind::Ack {
            self.handle_ack(now, from, seq, turn, unhealthy);
        }
        if let Some(unix_s) = unix_s
            && let Some(known) = self.view.get_mut(from)
        {
            known.ensure_contact().note_clock(now, unix_s);
        }
        self.note_packet(now, from, deaf);
        for update in updates {
            self.learn(now, update, from);
        }
        for (broadcast, proof) in broadcasts {
            self.handle_broadcast(now, broadcast, proof, from);
        }
        self.handle_message(now, from, kind, (seq, turn), target);
        self.flush(now);
    }

    /// Handles a request that arrived on a stream of the control link from `peer`. Returns the answer, or `None` if the
    /// request is invalid.
    pub fn handle_request(&mut self, now: Instant, peer: &PeerInfo, kind: u16, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        let answer = match Request::decode(kind, body) {
            Ok(Read { value: request, skipped }) => {
                self.stats.unknown += skipped;
                let is_deaf = self.view.contact(&peer.node).is_some_and(|contact| contact.deaf);
                self.note_packet(now, &peer.node, is_deaf);
                self.answer(now, peer, request)
            }
            Err(error) => {
                self.handle_unreadable(now, &peer.node, &error);
                error.is_unknown_kind().then_some(Answer::Unsupported)
            }
        };
        self.flush(now);
        answer.map(|answer| answer.encode())
    }

    /// Something could not be decoded. An unknown kind comes from a later version and is a sign of life like any other.
    /// Anything else is held against the sender.
    fn handle_unreadable(&mut self, now: Instant, from: &NodeId, error: &WireError) {
        if error.is_unknown_kind() {
            reachable!(sites::UNKNOWN_KIND);
            self.stats.unknown += 1;
            self.note_sign(now, from);
        } else {
            self.stats.malformed += 1;
            self.note_violation(now, from);
        }
    }

    /// Handles the outcome of a request by this node: the answer, or the reason why there is none.
    pub fn handle_answer(&mut self, now: Instant, token: RequestToken, outcome: Result<(u16, Vec<u8>), String>) {
        let Some(pending) = self.outbox.take_pending(token) else {
            return;
        };
        let answer = outcome.and_then(|(kind, body)| match Answer::decode(kind, &body) {
            Ok(Read { value: answer, skipped }) => {
                self.stats.unknown += skipped;
                self.note_sign(now, &pending.to);
                Ok(answer)
            }
            Err(error) => {
                self.handle_unreadable(now, &pending.to, &error);
                Err(error.to_string())
            }
        });
        self.finish_request(now, pending, answer);
        self.complete_first_view(now);
        self.flush(now);
    }

    /// Handles the part of a datagram that is not gossip.
    fn handle_message(
        &mut self,
        now: Instant,
        from: &NodeId,
        kind: DatagramKind,
        (seq, span): (u64, Option<Duration>),
        target: Option<NodeId>,
    ) {
        match kind {
            DatagramKind::Ping => self.send(now, from, DatagramKind::Ack, seq, None),
            // Any packet from the target ends its rounds: see `close_rounds`.
            DatagramKind::Ack | DatagramKind::Gossip => {}
            DatagramKind::PingReq => {
                if let Some(target) = target {
                    self.handle_ping_req(now, from, seq, &target);
                }
            }
            DatagramKind::Relayed => self.handle_relayed(now, seq, from),
            DatagramKind::Nack => self.rounds.handle_nack(seq, from),
            DatagramKind::Leave => self.handle_leave(now, from, seq, span),
            DatagramKind::LeaveAck => self.leaving.iter_mut().for_each(|leave| leave.note_acked(from)),
        }
    }
}
