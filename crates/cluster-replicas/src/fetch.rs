//! Follows the stores' announcements, and fetches newer layouts. Nothing is sent while the layout is current and requests
//! succeed.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use cluster_manager::internal::layers::STORE_KEY;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::pool::internal::ClientInternals;
use cluster_manager::{ConnectionManager, KeyEvent, Keys, NodeId, Request};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{sleep, timeout};

use crate::control::{self, Control, Response};
use crate::node::{Node, Role};
use crate::protocol::layout::Layout;
use crate::protocol::notice::{Notice, Notices};

/// How many stores a search begins with, in case one or two are down.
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
        {
            let mut fetches = node.fetches.lock();
            fetches.is_wanted = false;
            fetches.begun += 1;
        }
        let has_learnt = search(node).await;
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

/// Returns whether the layout has changed. Whoever turns out meanwhile to be ahead is asked too, so that a source that
/// hangs delays nothing.
async fn search(node: &Node) -> bool {
    let known = node.layout();
    let version = known.as_ref().map_or(0, Layout::version);
    let fetch = &Control::fetch(known.as_ref());
    let ask = |source: NodeId| {
        let response = async move {
            let response = fetch.send(node, &source, TIMEOUT).await.map_err(|error| display_chain(&error));
            (Some(source), response)
        };
        response.boxed()
    };
    let mut asked = FuturesUnordered::new();
    if let Role::Client(client) = &node.role {
        asked.push(ask_stranger(client, fetch).map(|response| (None, response)).boxed());
    }
    let mut awaited = BTreeSet::new();
    let mut has_announcers = !announcing_newer(node).is_empty();
    let mut next = sources(node);
    loop {
        next.extend(node.fetches.lock().hint.take());
        asked.extend(next.drain(..).filter(|source| awaited.insert(source.clone())).map(ask));
        let has_first_announcers = || !has_announcers && !announcing_newer(node).is_empty();
        let has_news = || node.version() > version || has_first_announcers() || node.fetches.lock().hint.is_some();
        tokio::select! {
            biased;
            answered = asked.next() => {
                let Some((source, response)) = answered else { return node.version() > version };
                awaited.retain(|other| Some(other) != source.as_ref());
                match response {
                    Ok(Response::Layout(layout)) if !must_not_choose(node) => drop(node.learn(&layout)),
                    Ok(_) => {}
                    Err(reason) => node.fetches.lock().failure = Some(reason),
                }
            }
            Some(()) = node.until(|| has_news().then_some(())) => {}
        }
        if node.version() > version {
            return true;
        }
        if has_first_announcers() {
            has_announcers = true;
            next = sources(node);
        }
    }
}

/// Announcements may be late, and a client has none. So unless one is ahead, any store or host may know more.
fn sources(node: &Node) -> Vec<NodeId> {
    let some_of = |mut names: Vec<NodeId>| {
        node.random().stream().shuffle(&mut names);
        names.truncate(SOURCES);
        names
    };
    let ahead = announcing_newer(node);
    if !ahead.is_empty() {
        return some_of(ahead);
    }
    let mut stores: BTreeSet<NodeId> = node.notices().0.keys().cloned().collect();
    stores.extend(node.layout().iter().flat_map(Layout::stores).map(|store| store.name.clone()));
    let mut sources = some_of(stores.into_iter().collect());
    if let Role::Client(client) = &node.role {
        sources.extend(some_of(named_hosts(client)));
    }
    sources
}

fn named_hosts(client: &ConnectionManager) -> Vec<NodeId> {
    client.hosts().into_iter().filter_map(|host| host.node).collect()
}

/// Asks a host whose name the client does not know yet, if it has one.
async fn ask_stranger(client: &ConnectionManager, fetch: &Control) -> Result<Response, String> {
    let named = named_hosts(client);
    if !named.is_empty() && named.len() == client.hosts().len() {
        return Ok(Response::Nothing);
    }
    let asked = async {
        let connection = timeout(TIMEOUT, client.get_connection_to_observe(&named)).await??;
        let reply = connection.call(Request::of(fetch, TIMEOUT)?).await?;
        Ok(control::read(connection.node(), &reply)?)
    };
    asked.await.map_err(|error: Box<dyn Error + Send + Sync>| display_chain(&*error))
}

/// What to tell a caller for whom no layout was found.
pub(crate) fn why_none(node: &Node) -> String {
    let failure = node.fetches.lock().failure.clone();
    match failure {
        _ if must_not_choose(node) => control::CONFLICT.to_owned(),
        Some(failure) => format!("check that the stores are up, and have one. The last failure was: {failure}"),
        None => "start the stores, and run `cluster layout create` if they are new".to_owned(),
    }
}
