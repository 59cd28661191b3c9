//! Reloads keys, certificates and revocations at once instead of at the next regular check: on SIGHUP, and for `cluster
//! reload`. Existing links stay open unless the peer has been revoked.

use cluster_manager::Cluster;
use cluster_manager::pool::identity::RenewalError;

use crate::notify;
use crate::signals::HangUp;

/// Reloads on every signal. Never returns.
pub(crate) async fn on(mut hang_up: HangUp, cluster: &Cluster) {
    loop {
        hang_up.next().await;
        // The result is logged.
        let _ = now(cluster).await;
    }
}

/// Reloads, and returns whether anything has changed.
pub(crate) async fn now(cluster: &Cluster) -> Result<bool, RenewalError> {
    notify::reloading();
    let renewed = cluster.renew_now().await;
    match &renewed {
        Ok(true) => tracing::info!("key and certificate were reloaded: the changes are in effect"),
        Ok(false) => tracing::info!("key and certificate were reloaded: no changes"),
        Err(error) => tracing::error!("{error}"),
    }
    notify::ready();
    renewed
}
