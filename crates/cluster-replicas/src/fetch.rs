//! Follows the stores' announcements, and fetches newer layouts. Nothing is sent while the layout is current and requests
//! succeed.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_manager::layers::STORE_KEY;
use cluster_manager::{ConnectionManager, KeyEvent, Keys, NodeId, Request};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{sleep, timeout};

use crate::control::{self, Control, Response};
use crate::node::{Node, Role};
use crate::protocol::layout::Layout;
use crate::protocol::notice::{Notice, Notices};

/// How many nodes one search asks, so that one or two that hang do not delay it.
const SOURCES: usize = 3;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Bounds the traffic while requests keep failing.
const PAUSE: Duration = Duration::from_millis(50);

/// Returns when the node has stopped.
pub(crate) async fn follow_notices(node: &Node, announcements: &Keys) {
    let mut watch = announcements.watch(STORE_KEY);
    while let Some(first) = watch.next().await {
        // One look covers all changes that have arrived.
        let arrived = std::iter::from_fn(|| watch.next().now_or_never().flatten());
        let has_caught_up = arrived.chain([first]).filter(|event| *event == KeyEvent::CaughtUp).count() > 0;
        let entries = announcements.scan(STORE_KEY).into_iter().filter(|entry| entry.key == STORE_KEY);
        let notices = entries.filter_map(|entry| Some((entry.node, Notice::decode(&entry.value)?)));
        node.set_notices(Notices(notices.collect()), has_caught_up);
    }
}

/// Returns when the node has stopped.
pub(crate) async fn keep_current(node: &Node) {
    let is_due = || {
        let is_wanted = node.fetches.lock().is_wanted;
        is_wanted || !announcing_newer(node).is_empty()
    };
    while node.until(|| is_due().then_some(())).await.is_some() {
        let hint = {
            let mut fetches = node.fetches.lock();
            fetches.is_wanted = false;
            fetches.begun += 1;
            fetches.hint.take()
        };
        let has_learnt = search(node, hint).await;
        node.fetches.lock().ended += 1;
        node.wake();
        if !has_learnt {
            sleep(PAUSE).await;
        }
    }
}

/// The stores from which this node should fetch.
pub(crate) fn announcing_newer(node: &Node) -> Vec<NodeId> {
    if must_not_choose(node) { Vec::new() } else { node.notices().ahead_of(node.layout().as_ref()) }
}

fn must_not_choose(node: &Node) -> bool {
    node.layout().is_none() && node.notices().ids().len() > 1
}

/// Returns whether the layout has changed.
async fn search(node: &Node, hint: Option<NodeId>) -> bool {
    let known = node.layout();
    let version = known.as_ref().map_or(0, Layout::version);
    let fetch = &Control::fetch(known.as_ref());
    let ask = |source: NodeId| async move { fetch.send(node, &source, TIMEOUT).await.ok() }.boxed();
    let mut asked: FuturesUnordered<_> = hint.into_iter().map(ask).collect();
    match &node.role {
        Role::Member(_) => asked.extend(sources(node).into_iter().map(ask)),
        Role::Client(client) => asked.extend((0..SOURCES).map(|_| ask_any(client, fetch).boxed())),
    }
    let answers = async {
        while let Some(response) = asked.next().await {
            if let Some(Response::Layout(layout)) = response.filter(|_| !must_not_choose(node)) {
                node.learn(&layout);
            }
        }
    };
    tokio::select! {
        biased;
        _ = node.until(|| (node.version() > version).then_some(())) => {}
        () = answers => {}
    }
    node.version() > version
}

/// Announcements may be late, so without one that is ahead, any store may know more.
fn sources(node: &Node) -> Vec<NodeId> {
    let mut sources = announcing_newer(node);
    if sources.is_empty() {
        let mut stores: BTreeSet<NodeId> = node.notices().0.keys().cloned().collect();
        stores.extend(node.layout().iter().flat_map(Layout::stores).map(|store| store.name.clone()));
        sources.extend(stores);
    }
    node.random().stream().shuffle(&mut sources);
    sources.truncate(SOURCES);
    sources
}

async fn ask_any(client: &ConnectionManager, fetch: &Control) -> Option<Response> {
    let connection = timeout(TIMEOUT, client.get_connection()).await.ok()?.ok()?;
    let reply = connection.call(Request::of(fetch, TIMEOUT).ok()?).await.ok()?;
    control::read(connection.node(), &reply).ok()
}
