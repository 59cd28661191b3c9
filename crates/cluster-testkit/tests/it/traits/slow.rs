//! A mock can answer slowly, in controlled time.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::cluster::traits::{Messenger, MessengerExt, Requester, RequesterExt};
use cluster_manager::shutdown::ShutdownReport;
use cluster_manager::{CallError, Life, MessageError, Outcome, Reply, Ticket};
use cluster_pool::peer::PeerError;
use cluster_testkit::mocks::{MockMessenger, MockRequester, SlowMessenger, SlowRequester};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::{Double, Note, TIMEOUT, name};

const S: Duration = Duration::from_secs(1);
const LIFE: Life = Life::new(1, 0);

#[tokio::test(start_paused = true)]
async fn calls_wait_side_by_side_each_for_its_own_delay_or_its_timeout() {
    let mut mock = MockMessenger::new();
    mock.expect_call().times(3).returning(|_, _| Ok(Reply::of::<Double>(LIFE, &2)?));
    let messenger: Arc<dyn Messenger> = Arc::new(SlowMessenger::new(mock, |node, _| match node.as_str() {
        "a" => 3 * S,
        "b" => S,
        "c" => Duration::ZERO,
        _ => Duration::MAX,
    }));
    let began = Instant::now();
    let ask = async |node| (messenger.ask(&name(node), &Double(1), TIMEOUT).await, began.elapsed());
    let ends = join_all(["a", "b", "c", "d"].map(ask)).await;
    assert_eq!(Vec::from_iter(ends.iter().map(|(_, took)| *took)), [3 * S, S, Duration::ZERO, TIMEOUT]);
    assert!(ends[..3].iter().all(|(reply, _)| matches!(reply, Ok(2))), "{ends:?}");
    let is_timeout =
        matches!(&ends[3].0, Err(MessageError::Peer(PeerError::Timeout { node, .. })) if *node == name("d"));
    assert!(is_timeout, "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_never_reaches_the_mock_and_the_rest_does_at_once() {
    let mut mock = MockMessenger::new();
    mock.expect_call().never();
    mock.expect_node().return_const(name("a"));
    mock.expect_send().once().returning(|_, _| Ok(Ticket::ready(Outcome::Delivered { life: LIFE })));
    mock.expect_shutdown().once().returning(|_| ShutdownReport::for_test(&[]));
    let messenger = SlowMessenger::new(mock, |_, _| 2 * S);
    assert!(timeout(S, messenger.ask(&name("b"), &Double(1), TIMEOUT)).await.is_err());
    tokio::time::sleep(TIMEOUT).await;
    assert_eq!(*messenger.node(), name("a"));
    assert!(messenger.tell(&name("b"), &Note(String::new())).now_or_never().is_some());
    assert!(messenger.shutdown(TIMEOUT).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn the_delay_of_a_requester_can_depend_on_the_request() {
    let mut mock = MockRequester::new();
    mock.expect_call().once().returning(|_| Ok(Reply::of::<Double>(LIFE, &4)?));
    let requester: Arc<dyn Requester> =
        Arc::new(SlowRequester::new(mock, |request| request.read::<Double>().unwrap().0 * S));
    let began = Instant::now();
    assert_eq!(requester.ask(&Double(2), TIMEOUT).await.unwrap(), 4);
    assert_eq!(began.elapsed(), 2 * S);
    let late = requester.ask(&Double(60), TIMEOUT).await.unwrap_err();
    assert!(matches!(late, CallError::Peer(PeerError::Timeout { timeout: TIMEOUT, .. })), "{late:?}");
    assert_eq!(began.elapsed(), 2 * S + TIMEOUT);
}
