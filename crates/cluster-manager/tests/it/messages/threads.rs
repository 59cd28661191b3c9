//! Wherever links and handlers run, they do not hold up membership.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::transport::RuntimeSpawner;
use cluster_manager::{Cluster, Delivery, EventKind, Router, request_fn};

use super::{ECHO, join, start};
use crate::handle::TIMEOUT;

/// Where handlers run that may block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Only the handlers run on the application's runtime.
    Handlers,
    /// Links and handlers run on the application's runtime, in which the node is started.
    Here,
    /// Links and handlers run on a thread of their own.
    Threads,
}

/// A handler blocks its thread for longer than the tolerated silence: no member suspects the node, because membership
/// runs on another thread.
async fn nobody_suspects_a_node_whose_handler_blocks(place: Place) {
    let authority = Cluster::local_authority("test").expect("an authority");
    let application =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let (release, blocked) = std::sync::mpsc::sync_channel::<()>(1);
    let blocked = Arc::new(std::sync::Mutex::new(blocked));
    let block = request_fn(move |_, body| {
        let blocked = Arc::clone(&blocked);
        async move {
            // Blocks the thread, not just the task.
            let _ = blocked.lock().map(|blocked| blocked.recv());
            Ok(body)
        }
    });
    let a = start("a", &authority, Router::new()).await;
    let router = Router::builder().on_request(ECHO, block);
    let router = match place {
        Place::Handlers => router.run_on(application.block_on_handle(|| Arc::new(RuntimeSpawner::current()))),
        Place::Here | Place::Threads => router,
    };
    let b = Cluster::local("b", &authority).router(router.build().expect("one handler"));
    let b = match place {
        Place::Handlers => b.start().await,
        Place::Here => application.spawn(b.start()).await.expect("no panic"),
        Place::Threads => b.configure(|config| config.quic.threads = 1).start().await,
    };
    let b = b.expect("it starts");
    join(&b, &a).await;
    let mut events = a.subscribe();
    let asking = a.request(b.node(), ECHO, "x", TIMEOUT);
    let watch = async {
        // P is 2 s here: there must be no suspicion for twice that.
        let suspected = async {
            loop {
                if let Some(Delivery::Event { event, .. }) = events.recv().await
                    && matches!(event.kind, EventKind::Suspected(..) | EventKind::Failed(..))
                {
                    return event;
                }
            }
        };
        let suspected = tokio::time::timeout(Duration::from_secs(4), suspected).await;
        release.send(()).expect("it is blocked");
        suspected
    };
    let (reply, suspected) = tokio::join!(asking, watch);
    assert!(suspected.is_err(), "{suspected:?}");
    assert_eq!(reply.expect("answered at last").body, "x");
    let blocked = b.metrics().await.value("cluster_handled_total", "blocked");
    assert_eq!(blocked, Some(f64::from(u8::from(place != Place::Handlers))), "counted where others wait for it");
    a.shutdown(TIMEOUT).await;
    b.shutdown(TIMEOUT).await;
    application.shutdown_background();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_handler_that_blocks_the_applications_thread_stops_no_acknowledgement() {
    nobody_suspects_a_node_whose_handler_blocks(Place::Handlers).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn links_beside_the_application_leave_membership_alone() {
    nobody_suspects_a_node_whose_handler_blocks(Place::Here).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn links_on_threads_of_their_own_leave_membership_alone() {
    nobody_suspects_a_node_whose_handler_blocks(Place::Threads).await;
}

/// The runtime that the links run on ends, but the node does not: messages still arrive, in both directions.
#[tokio::test]
async fn links_outlive_the_runtime_that_they_were_to_run_on() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let application =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let where_it_runs = || {
        request_fn(|_, _| async {
            let name = std::thread::current().name().unwrap_or_default().to_owned();
            Ok(name.into())
        })
    };
    let router = || Router::builder().on_request(ECHO, where_it_runs()).build().expect("one handler");
    let a = start("a", &authority, router()).await;
    let b = Cluster::local("b", &authority).router(router());
    let b = application.spawn(b.start()).await.expect("no panic").expect("it starts");
    join(&b, &a).await;
    // One after the other, so that each node also uses its own lane.
    for _ in 0..5 {
        let there = a.request(b.node(), ECHO, "", TIMEOUT).await.expect("answered").body;
        assert!(there.starts_with(b"tokio-"), "{there:?}");
        let here = b.request(a.node(), ECHO, "", TIMEOUT).await.expect("answered").body;
        assert!(!here.starts_with(b"cluster"), "{here:?}");
    }
    tokio::task::spawn_blocking(move || application.shutdown_timeout(TIMEOUT)).await.expect("it ends");
    for (from, to, at_home) in [(&a, &b, true), (&b, &a, false)] {
        // Requests in flight when the link ended may be lost with it, and so may those on a link that was being opened
        // on that runtime; but none after that.
        let mut answered = from.request(to.node(), ECHO, "", TIMEOUT).await;
        for _ in 0..2 {
            if answered.is_err() {
                answered = from.request(to.node(), ECHO, "", TIMEOUT).await;
            }
        }
        assert_eq!(answered.expect("answered").body == "cluster b", at_home);
    }
    let ended = b.shutdown(TIMEOUT).await;
    assert!(ended.is_clean(), "{ended}");
    a.shutdown(TIMEOUT).await;
}

trait OnHandle {
    fn block_on_handle<T>(&self, make: impl FnOnce() -> T) -> T;
}

impl OnHandle for tokio::runtime::Runtime {
    /// Runs a function within the runtime, without blocking on a future.
    fn block_on_handle<T>(&self, make: impl FnOnce() -> T) -> T {
        let _entered = self.enter();
        make()
    }
}
