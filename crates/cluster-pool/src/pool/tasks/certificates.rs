//! Replaces or ends links whose certificates are no longer valid. A link may live for months; meanwhile its
//! certificates may expire or be revoked, or their authority may no longer be trusted.
//!
//! Links of revoked peers close at once. The others are drained, so a member whose certificate was renewed loses
//! nothing. A control link gets a successor first. That of a data link is dialled by the next caller that needs one.
//!
//! The *token* is a secret from which every node derives the same authority. A node that has it can issue itself a
//! certificate at any time, so ending its streams would keep nobody out. Only its control link is replaced, on which it
//! must show a current certificate to stay a member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_identity::CertificateStanding;
use cluster_sites::reachable;
use cluster_transport::{CloseCode, LinkClass};

use super::dial;
use super::install::{install, retire};
use crate::link::{Link, LinkId};
use crate::pool::DialTarget;
use crate::pool::shared::Shared;
use crate::sites;

/// How often the certificates of all links are checked. A check only compares times, except that a link's first one,
/// and the first after a change of trust, verifies the peer's chain.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long the side that was dialled waits for the dialler to make a new control link: the dialler checks at its own
/// interval, and its clock may be behind.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(20);

/// How long streams on a drained link may take to finish. For a control link, this includes making its successor.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks every link at this interval, and at once when authorities or revocations have changed.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let mut ending = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            () = shared.trust_changed.notified() => {}
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let links = shared.open.all();
        ending.retain(|id| links.iter().any(|link| link.id() == *id));
        for link in links {
            check(&shared, link, &mut ending);
        }
    }
}

/// Acts on the state of a link's certificates. `ending` has the links that are being replaced already.
fn check(shared: &Arc<Shared>, link: Link, ending: &mut BTreeSet<LinkId>) {
    let reason = match link.connection().standing() {
        CertificateStanding::Good => return,
        CertificateStanding::Renewable(_) if link.class() != LinkClass::Control => return,
        CertificateStanding::Expired(since) | CertificateStanding::Renewable(since)
            if since < shared.config.certificate_grace =>
        {
            return;
        }
        CertificateStanding::Expired(_) | CertificateStanding::Renewable(_) => "expired",
        CertificateStanding::Untrusted => "issued by an authority that is no longer trusted",
        CertificateStanding::Revoked => return link.close(CloseCode::REVOKED),
        // `CertificateStanding` is `non_exhaustive`. A state that is not known here ends the link too.
        _ => "no longer accepted",
    };
    if ending.insert(link.id()) {
        reachable!(sites::CERTIFICATE_OVER);
        tracing::info!(peer = %link.node(), class = link.class().as_str(), reason, "renewing a link: its certificates are no longer valid");
        shared.spawn(end(Arc::clone(shared), link));
    }
}

/// Retires a link, and closes it if its streams take too long.
async fn end(shared: Arc<Shared>, link: Link) {
    let in_time = async {
        if link.class() == LinkClass::Control {
            replace_control_link(&shared, &link).await;
        }
        // A control link is closed even if no successor was made. It does no harm if `install` has retired it already.
        retire(Arc::clone(&shared), link.clone(), CloseCode::EXPIRED).await;
        link.closed().await;
    };
    tokio::select! {
        biased;
        () = shared.shutdown.stopped() => {}
        _ended_or_late = tokio::time::timeout(DRAIN_TIMEOUT, in_time) => link.close(CloseCode::EXPIRED),
    }
}

/// Replaces a control link with a new one first, so that every probe finds a link. The side that has dialled the old
/// link dials again, and the other side waits for that.
async fn replace_control_link(shared: &Arc<Shared>, link: &Link) {
    if !link.is_outbound() {
        let _ended_or_late = tokio::time::timeout(SUCCESSOR_TIMEOUT, link.closed()).await;
        return;
    }
    let target = DialTarget { addr: link.remote().addr, node: Some(link.node().clone()) };
    match dial::attempt(shared, LinkClass::Control, &target).await {
        // The successor wins the slot as the later dial, so `install` retires the old link.
        Ok(successor) => drop(install(shared, successor, None).await),
        Err(error) => {
            tracing::debug!(peer = %link.node(), error = %error.chain(), "a link could not be replaced")
        }
    }
}
