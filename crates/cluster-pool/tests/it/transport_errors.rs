//! An error of QUIC itself ends a link, and both nodes log it.

use std::time::Duration;

use cluster_identity::internal::display_chain;
use cluster_testkit::net::LinkModel;
use tokio::time::timeout;

use crate::isolation::world::{Role, World};
use crate::warnings::Warnings;

/// quinn-proto 0.11.19 provides the error: it miscounts the pieces of a stream whose long and short packets are unread.
/// Only a link without our own credit can meet that.
#[tokio::test(start_paused = true)]
async fn a_link_that_ends_with_an_error_of_quic_is_logged_with_that_error() {
    let warnings = Warnings::listen();
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::ClientWithoutCredit, "caller").await;
    let error = timeout(Duration::from_secs(60), caller.write_events(&[1_000, 20, 20])).await.unwrap();
    assert!(display_chain(&error).contains("too many gaps"), "{error:?}");
    crate::node::until("both nodes log it", || warnings.count("too many gaps") == 2).await;
}
