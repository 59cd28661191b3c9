//! The accepting side, and the task that runs for the whole life of each link.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use cluster_identity::Fingerprint;
use cluster_sites::{reachable, sometimes};
use cluster_transport::transport::{CloseCode, ConnectionError, Incoming, LinkClass};

use super::install::install;
use crate::link::credit::STREAMS_AT_FIRST;
use crate::link::{Kept, Link};
use crate::pool::limit_counters::Limit;
use crate::pool::shared::Shared;
use crate::pool::table::handshake_limits::HandshakeGuard;
use crate::pool::table::permits::{Holder, Permit};
use crate::pool::table::slots::Arriving;
use crate::sites;
use crate::wire::hello::{Admission, ConnectionLimit, Hello, HelloError, LimitReached, Refusal, greet_naming_limit};

pub(crate) async fn accept_loop(shared: Arc<Shared>) {
    loop {
        let incoming = tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            incoming = shared.transport.accept() => incoming,
        };
        let Some(mut incoming) = incoming else { return };
        if shared.handshakes.is_busy()
            && let Some(ask) = incoming.ask_for_proof.take()
        {
            reachable!(sites::PROOF_ASKED_FOR);
            ask();
            continue;
        }
        match shared.handshakes.enter(incoming.remote_addr.ip()) {
            Some(guard) => shared.spawn(greet(Arc::clone(&shared), incoming, guard)),
            None => refuse(&shared, incoming),
        }
    }
}

fn refuse(shared: &Shared, incoming: Incoming) {
    let from = incoming.remote_addr;
    shared.refused_handshakes.fetch_add(1, Ordering::Relaxed);
    shared
        .limited_log
        .say(|held_back| tracing::warn!(target: "cluster_pool::pool::serve", %from, held_back, "too many handshakes at once: refused"));
    (incoming.refuse)();
}

async fn greet(shared: Arc<Shared>, incoming: Incoming, handshake: HandshakeGuard) {
    if !handshake.wait_to_begin().await {
        return refuse(&shared, incoming);
    }
    let from = incoming.remote_addr;
    let timeout = shared.config.dial_timeout;
    let greeted = async {
        let connected = incoming.handshake.await.map_err(crate::pool::error::DialError::from);
        let connection = connected.inspect_err(|error| shared.note_failure(error)).map_err(|error| error.chain())?;
        let certificate = connection.remote_fingerprint();
        let gate =
            Gate { shared: Arc::clone(&shared), certificate, place: Mutex::default(), limit: LimitReached::new() };
        let greeted = greet_naming_limit(&*connection, &shared.hello_to_dialler(), &gate, &gate.limit).await;
        if let Some(limit) = gate.limit.get() {
            let peer = connection.remote_identity().uri();
            return Err(Some(format!("{peer} is refused at this node's connection limit `{}`", limit.setting())));
        }
        let (remote, class) = match greeted {
            Ok(greeted) => greeted,
            Err(HelloError::Connection(ConnectionError::ClosedByPeer {
                code: CloseCode::DONE | CloseCode::REFUSED,
            })) => return Err(None),
            Err(error) => return Err(Some(crate::pool::error::DialError::from(error).chain())),
        };
        if class != LinkClass::Control {
            connection.set_stream_limit(STREAMS_AT_FIRST);
        }
        connection.set_class(shared.settings_for(class));
        let place = gate.place.into_inner().unwrap_or_else(PoisonError::into_inner);
        let for_link = shared.for_a_link(false);
        Ok::<_, Option<String>>((Link::new(shared.new_link_id(), connection, remote, class, false, for_link), place))
    };
    let outcome = tokio::select! {
        biased;
        () = shared.shutdown.stopped() => return,
        timed = tokio::time::timeout(timeout, greeted) => timed,
    };
    match outcome {
        Ok(Ok((link, place))) => {
            let kept = match place {
                Some(Place::OfThePeer(arriving)) => Some(arriving),
                Some(Place::OfItsOwn(permit)) => {
                    link.hold_place(Kept::new(permit));
                    None
                }
                None => None,
            };
            install(&shared, link, kept).await;
        }
        Ok(Err(None)) => tracing::debug!(target: "cluster_pool::pool::serve", %from, "a peer only checked this node's identity, or dialled another node"),
        Ok(Err(Some(reason))) => shared
            .limited_log
            .say(|held_back| tracing::warn!(target: "cluster_pool::pool::serve", %from, %reason, held_back, "an incoming connection failed")),
        Err(_elapsed) => shared.limited_log.say(
            |held_back| tracing::warn!(target: "cluster_pool::pool::serve", %from, ?timeout, held_back, "a peer began a handshake and did not finish it"),
        ),
    }
}

/// Refuses every peer while draining, and data connections for which there is no place. Otherwise the owner's admission
/// decides.
#[derive(Debug)]
struct Gate {
    shared: Arc<Shared>,
    /// The certificate that the peer presented.
    certificate: Fingerprint,
    /// The place taken by the admitted connection.
    place: Mutex<Option<Place>>,
    limit: LimitReached,
}

/// Where an inbound data connection belongs.
#[derive(Debug)]
enum Place {
    /// In its peer's slot, which keeps the place.
    OfThePeer(Arriving),
    /// In no slot: it is private.
    OfItsOwn(Permit),
}

#[async_trait]
impl Admission for Gate {
    async fn admit(&self, hello: &Hello, class: LinkClass) -> Result<(), Refusal> {
        if self.shared.shutdown.is_draining() {
            reachable!(sites::REFUSED_DRAINING);
            return Err(Refusal::Draining);
        }
        self.shared.serving.admission.admit(hello, class).await?;
        let (shared, node) = (&self.shared, &hello.node);
        let place = match class {
            LinkClass::Control => return Ok(()),
            LinkClass::Data | LinkClass::Private | LinkClass::Bulk if hello.client => {
                let holder = Holder::Client(self.certificate);
                shared.with_room(|| shared.limits.reserve(holder.clone())).map(Place::OfItsOwn)
            }
            LinkClass::Data => shared.with_room(|| shared.data.expect(node, &shared.limits)).map(Place::OfThePeer),
            LinkClass::Private => {
                shared.with_room(|| shared.limits.reserve(Holder::Node(node.clone()))).map(Place::OfItsOwn)
            }
            LinkClass::Bulk => {
                shared.with_room(|| shared.limits.reserve(Holder::Bulk(node.clone()))).map(Place::OfItsOwn)
            }
        };
        sometimes!(sites::REFUSED_FULL, place.is_err());
        let place = place.map_err(|full| {
            self.limit.get_or_init(|| match class {
                _ if !full.of_peer => ConnectionLimit::Total,
                _ if hello.client => ConnectionLimit::PerClient,
                LinkClass::Bulk => ConnectionLimit::BulkPerPeer,
                _ => ConnectionLimit::PerPeer,
            });
            shared.reached.note(Limit::Peers);
            Refusal::Full
        })?;
        *self.place.lock().unwrap_or_else(PoisonError::into_inner) = Some(place);
        Ok(())
    }
}
