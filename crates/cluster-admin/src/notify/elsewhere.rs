//! Systems without systemd's protocol: there is no supervisor to report to.

use cluster_manager::Cluster;

pub(crate) const fn ready() {}

pub(crate) const fn stopping() {}

pub(crate) const fn reloading() {}

pub(crate) const fn reloaded() {}

pub(crate) async fn feed_watchdog(_cluster: &Cluster) {
    std::future::pending().await
}
