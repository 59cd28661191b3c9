//! Accepts inbound connections: limits the handshakes, exchanges hellos, decides on admission, and installs the link.
//!
//! Each handshake has a task of its own, so a slow peer delays no other. The permit is taken during the hello, so a
//! full pool can tell the peer why it refuses.
//!
//! The exchange of hellos calls [`PoolAdmission`] before it welcomes the peer. An admission can only say yes or no, so
//! this one leaves the permit in a field, where [`greet`] picks it up. If the hello fails afterwards, dropping the
//! admission returns the permit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use cluster_identity::Fingerprint;
use cluster_sites::{reachable, sometimes};
use cluster_transport::{CloseCode, ConnectionError, Incoming, LinkClass};
use cluster_types::internal::sync::Mutex;

use super::install::install;
use crate::link::credit::STREAMS_AT_FIRST;
use crate::link::{AnyGuard, Link};
use crate::pool::limit_counters::Limit;
use crate::pool::shared::Shared;
use crate::pool::table::handshake_limits::HandshakeGuard;
use crate::pool::table::permits::{Holders, Permit, PermitOwner};
use crate::pool::table::slots::SlotReservation;
use crate::sites;
use crate::wire::hello::{Admission, ConnectionLimit, Hello, HelloError, Refusal, greet_as_server};

/// Runs until the pool stops, or the transport is closed.
pub(crate) async fn accept_loop(shared: Arc<Shared>) {
    loop {
        let incoming = tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            incoming = shared.transport.accept() => incoming,
        };
        let Some(mut incoming) = incoming else { return };
        // Under load, a peer must first prove that its address is not forged. It then connects again, with the proof.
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

/// Refuses a connection before its handshake, because too many are in flight.
fn refuse(shared: &Shared, incoming: Incoming) {
    let from = incoming.remote_addr;
    shared.refused_handshakes.fetch_add(1, Ordering::Relaxed);
    shared.rate_limited_log.log(|held_back| tracing::warn!(%from, held_back, "too many handshakes at once: refused"));
    (incoming.refuse)();
}

/// Takes one inbound connection from its handshake to its installation.
async fn greet(shared: Arc<Shared>, incoming: Incoming, handshake: HandshakeGuard) {
    // In a burst, handshakes may have to begin one at a time. This is false if the turn has not come in time.
    if !handshake.wait_to_begin().await {
        return refuse(&shared, incoming);
    }
    let from = incoming.remote_addr;
    let timeout = shared.config.dial_timeout;
    // Fails with the reason to log, or with `None` if the peer has hung up on purpose or has been logged as too old.
    let greeted = async {
        let connected = incoming.handshake.await.map_err(crate::pool::error::DialError::from);
        let connection = connected.inspect_err(|error| shared.note_failure(error)).map_err(|error| error.chain())?;
        let certificate = connection.remote_fingerprint();
        let admission = PoolAdmission { shared: Arc::clone(&shared), certificate, permit: Mutex::default() };
        let lifeline = shared.admit_lifeline(&*connection);
        let greeted = greet_as_server(&*connection, &shared.hello_to_dialler(), &admission).await;
        shared.too_old.note(&*connection, &greeted);
        let (remote, class) = match greeted {
            Ok(greeted) => greeted,
            Err(HelloError::Full { limit: Some(limit) }) => {
                let peer = connection.remote_identity().uri();
                return Err(Some(format!("{peer} is refused at this node's connection limit `{}`", limit.setting())));
            }
            // `DONE` comes from a peer that only wanted to read this hello, and `REFUSED` from one that rejects it.
            Err(
                HelloError::Connection(ConnectionError::ClosedByPeer { code: CloseCode::DONE | CloseCode::REFUSED })
                | HelloError::TooOld,
            ) => return Err(None),
            Err(error) => return Err(Some(crate::pool::error::DialError::from(error).chain())),
        };
        // Only the hello has told the connection's class, so its limits and settings are applied now.
        if class != LinkClass::Control {
            // The link raises this limit on the peer's streams later, as they are used.
            connection.set_stream_limit(STREAMS_AT_FIRST);
        }
        let is_outbound = false;
        connection.set_class(shared.settings_for(class, is_outbound));
        let permit = admission.permit.into_inner();
        let options = shared.link_options(is_outbound);
        let link = Link::new(shared.new_link_id(), connection, remote, class, is_outbound, options);
        Ok::<_, Option<String>>((link, permit, lifeline))
    };
    let outcome = tokio::select! {
        biased;
        () = shared.shutdown.stopped() => return,
        timed = tokio::time::timeout(timeout, greeted) => timed,
    };
    match outcome {
        Ok(Ok((link, admitted, lifeline))) => {
            let reservation = match admitted {
                Some(Admitted::InSlot(reservation)) => Some(reservation),
                Some(Admitted::WithOwnPermit(permit)) => {
                    // A client's lifeline is admitted for as long as its link has the permit.
                    link.hold_permit(AnyGuard::new((permit, lifeline)));
                    None
                }
                // A control link needs no permit.
                None => None,
            };
            install(&shared, link, reservation).await;
        }
        Ok(Err(None)) => {
            tracing::debug!(%from, "a peer only checked this node's identity, dialled another node, or is too old")
        }
        Ok(Err(Some(reason))) => shared
            .rate_limited_log
            .log(|held_back| tracing::warn!(%from, %reason, held_back, "an incoming connection failed")),
        Err(_elapsed) => shared.rate_limited_log.log(
            |held_back| tracing::warn!(%from, ?timeout, held_back, "a peer began a handshake and did not finish it"),
        ),
    }
}

/// Refuses every peer while draining. Otherwise it asks the owner's admission first, and then refuses a data connection
/// for which there is no permit.
#[derive(Debug)]
struct PoolAdmission {
    shared: Arc<Shared>,
    /// The certificate that the peer presented.
    certificate: Fingerprint,
    /// The permit taken by the admitted connection.
    permit: Mutex<Option<Admitted>>,
}

/// Where an inbound data connection belongs.
#[derive(Debug)]
enum Admitted {
    /// In its peer's slot, which keeps the permit.
    InSlot(SlotReservation),
    /// In no slot: it is private, bulk or a client's. The link keeps the permit.
    WithOwnPermit(Permit),
}

#[async_trait]
impl Admission for PoolAdmission {
    async fn admit(&self, hello: &Hello, class: LinkClass) -> Result<(), Refusal> {
        if self.shared.shutdown.is_draining() {
            reachable!(sites::REFUSED_DRAINING);
            return Err(Refusal::Draining);
        }
        self.shared.serving.admission.admit(hello, class).await?;
        let (shared, node) = (&self.shared, &hello.node);
        let permit = match class {
            LinkClass::Control => return Ok(()),
            LinkClass::Data | LinkClass::Private | LinkClass::Bulk if hello.client => {
                let owner = PermitOwner::Client(self.certificate);
                shared.evicting(|| shared.limits.reserve(owner.clone())).map(Admitted::WithOwnPermit)
            }
            LinkClass::Data => {
                shared.evicting(|| shared.data.reserve_inbound(node, &shared.limits)).map(Admitted::InSlot)
            }
            LinkClass::Private => {
                shared.evicting(|| shared.limits.reserve(PermitOwner::Node(node.clone()))).map(Admitted::WithOwnPermit)
            }
            LinkClass::Bulk => {
                shared.evicting(|| shared.limits.reserve(PermitOwner::Bulk(node.clone()))).map(Admitted::WithOwnPermit)
            }
        };
        sometimes!(sites::REFUSED_FULL, permit.is_err());
        let permit = permit.map_err(|full| {
            let limit = match class {
                _ if full.of != Holders::Peer => ConnectionLimit::Total,
                _ if hello.client => ConnectionLimit::PerClient,
                LinkClass::Bulk => ConnectionLimit::BulkPerPeer,
                _ => ConnectionLimit::PerPeer,
            };
            shared.limit_counters.note(Limit::Peers);
            Refusal::Full { limit: Some(limit) }
        })?;
        *self.permit.lock() = Some(permit);
        Ok(())
    }
}
