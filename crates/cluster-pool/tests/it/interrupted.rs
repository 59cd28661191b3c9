//! What a cancelled send or a failed dial leaves behind for the caller's next step.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::pool::PoolError;
use cluster_pool::{CallError, Channel, PeerConfig, PoolConfig, Router, StreamingCall};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

const S: Duration = Duration::from_secs(1);

/// The handler replies with the length of each item.
struct Lengths;

impl StreamingCall for Lengths {
    const CHANNEL: Channel = Channel(1);
    type Request = Bytes;
    type Reply = usize;
}

#[tokio::test(start_paused = true)]
async fn no_item_follows_one_that_was_sent_in_part() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::new()));
    let served = b.router.on_call::<Lengths, _, _>(|_, mut items, mut lengths| async move {
        while let Some(item) = items.next().await? {
            lengths.send(&item.len()).await?;
        }
        Ok(())
    });
    served.unwrap();
    let peer = a.peer(&b, PeerConfig::default());
    let (mut items, mut lengths) = peer.open_call::<Lengths>(None, S).await.unwrap();
    // An item is longer than the stream's window, so one poll writes only a part of it.
    let item = |byte| Bytes::from(vec![byte; 3 << 19]);
    assert!(items.send(&item(1)).now_or_never().is_none());
    let next = timeout(S, items.send(&item(2))).await.unwrap();
    assert!(matches!(next, Err(CallError::CutShort(_))), "{next:?}");
    items.finish();
    timeout(S, lengths.next()).await.unwrap().expect_err("the handler got an item that is made of both");
}

/// Runs a function in the middle of a wake-up, as early as another thread could act on it.
struct OnWake<F>(F);

impl<F: Fn()> Wake for OnWake<F> {
    fn wake(self: Arc<Self>) {
        self.0();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_dial_of_an_address_has_freed_its_permit_when_its_caller_wakes() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let [a, b, gone] =
        ["a", "b", "gone"].map(|name| cluster.node(name, Router::new(), PoolConfig::new().with_max_total(1)));
    let silent = gone.addr;
    let _killed = gone.kill(&cluster);
    let at_wake = Arc::new(Mutex::new(None));
    let (pool, addr, noted) = (a.pool.clone(), b.addr, Arc::clone(&at_wake));
    let waker = Waker::from(Arc::new(OnWake(move || {
        let next = pool.get_or_create_at(addr).now_or_never();
        *noted.lock().unwrap() = Some(next.map(|dialled| dialled.map(drop)));
    })));
    let mut dial = pin!(a.pool.get_or_create_at(silent));
    let mut poll = || dial.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(poll().is_pending());
    sleep(PoolConfig::new().dial_timeout + S).await;
    assert!(matches!(poll(), Poll::Ready(Err(PoolError::DialAt { .. }))));
    let next = at_wake.lock().unwrap().take().expect("the caller was woken");
    assert!(next.is_none(), "the next dial did not begin: {next:?}");
}
