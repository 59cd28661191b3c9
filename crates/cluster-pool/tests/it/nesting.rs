//! A deeply nested value is refused with an error that names the limit, and ends no process.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::{ClientHost, Policy, Retry, RetryError};
use cluster_pool::peer::PeerError;
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Encoding, Fate, Message, Outcome, PeerConfig, PoolConfig, Request,
    Router, StreamingCall, TypedError, TypedMessage, TypedRequest, streaming_fn,
};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use outside_tools::in_child_process;
use serde::{Deserialize, Serialize};

const S: Duration = Duration::from_secs(1);
const STACK: &str = "more than 1792 KiB of stack";

#[derive(Debug, Serialize, Deserialize)]
enum Filter {
    Nothing,
    Is(u64),
    Or(Box<Self>, Box<Self>),
}

fn filter(ids: u64) -> Filter {
    (0..ids).fold(Filter::Nothing, |rest, id| Filter::Or(Box::new(rest), Box::new(Filter::Is(id % 100))))
}

/// The bytes of `filter(ids)` behind the mark of `start`, as a sender with a larger stack makes them.
fn encoded(start: &Bytes, ids: usize) -> Vec<u8> {
    [&start[..2], &vec![2; ids], &[0], &[1, 0].repeat(ids)].concat()
}

impl TypedRequest for Filter {
    const CHANNEL: Channel = Channel(1);
    type Reply = ();
}

impl TypedMessage for Filter {
    const CHANNEL: Channel = Channel(1);
}

#[derive(Serialize, Deserialize)]
struct Packed<T>(T);

impl<T: Serialize + for<'de> Deserialize<'de> + Send + 'static> TypedRequest for Packed<T> {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
struct WideRequest(Wide);

impl TypedRequest for WideRequest {
    const CHANNEL: Channel = Channel(5);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = ();
}

/// Asks for a reply with so many ids.
#[derive(Serialize, Deserialize)]
struct Build(u64);

/// Dropping a very deep value would overflow the stack too.
#[derive(Debug, Serialize, Deserialize)]
struct Leaked(Option<Filter>);

impl Drop for Leaked {
    fn drop(&mut self) {
        std::mem::forget(self.0.take());
    }
}

impl TypedRequest for Build {
    const CHANNEL: Channel = Channel(3);
    type Reply = Leaked;
}

struct Filters;

impl StreamingCall for Filters {
    const CHANNEL: Channel = Channel(4);
    type Request = Leaked;
    type Reply = ();
}

fn is_too_large(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused { code: CloseCode::TOO_LARGE, .. })
}

/// Runs on the test's own thread, which has 2 MiB like one of tokio's.
fn with_server(test: impl AsyncFnOnce(&cluster_pool::Peer)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    in_child_process(|| {
        runtime.block_on(async {
            let router = Router::builder()
                .answer(async |_, _: Filter| Ok(()))
                .answer(async |_, _: Packed<Filter>| Ok(()))
                .answer(async |_, _: WideRequest| Ok(()))
                .answer(async |_, Build(ids)| Ok(Leaked(Some(filter(ids)))))
                .on(async |_, _: Filter| Ok(()))
                .on_stream(Filters::CHANNEL, streaming_fn::<Filters, _, _>(async |_, _, _| Ok(())));
            let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
            let server = cluster.node("server", router.build().unwrap(), PoolConfig::default());
            let caller = cluster.node("caller", Router::new(), PoolConfig::default());
            test(&caller.peer(&server, PeerConfig::default())).await;
        });
    });
}

#[test]
fn a_receiver_refuses_a_request_or_a_message_that_would_overflow_its_stack() {
    with_server(async |peer| {
        let start = Request::of(&Filter::Nothing, S).unwrap().body;
        let request = |ids| Request::new(Channel(1), encoded(&start, ids), 10 * S);
        let error = peer.call(request(200_000)).await.unwrap_err();
        assert!(error.to_string().contains(STACK) && is_too_large(&error), "{error}");
        let outcome = peer.send(Message::new(Channel(1), encoded(&start, 200_000))).await.unwrap().await;
        assert!(matches!(outcome, Outcome::NotSent(_)), "{outcome:?}");
        // An unoptimised build takes about 1,700 levels with their checksum, and 2,000 without.
        peer.call(request(1_500)).await.unwrap();
        peer.ask(&filter(1_500), 10 * S).await.unwrap();
    });
}

#[test]
fn encoding_a_deep_request_reply_or_item_is_an_error() {
    with_server(async |peer| {
        let deep = Packed(Leaked(Some(filter(200_000))));
        assert!(Request::of(&deep, S).unwrap_err().to_string().contains(STACK));
        assert!(Request::of(deep.0.0.as_ref().unwrap(), S).unwrap_err().to_string().contains(STACK));
        assert!(peer.ask(&Build(200_000), S).await.unwrap_err().to_string().contains(STACK));
        let (mut items, _replies) = peer.open_call::<Filters>(None, S).await.unwrap();
        assert!(cluster_identity::internal::display_chain(&items.send(&deep.0).await.unwrap_err()).contains(STACK));
    });
}

/// MessagePack's encoder writes nothing of a map with unknown length until it has the whole.
#[test]
fn a_chain_of_flattened_structs_is_an_error_too() {
    #[derive(Serialize, Deserialize)]
    struct Link {
        #[serde(flatten)]
        next: BTreeMap<String, Self>,
    }
    in_child_process(|| {
        let link = |next| Link { next };
        let chain = Packed((0..100_000).fold(link([].into()), |next, _| link([(String::new(), next)].into())));
        let error = Request::of(&chain, S).unwrap_err();
        std::mem::forget(chain);
        assert!(error.to_string().contains(STACK), "{error}");
    });
}

/// Each id takes a variant and its list, and the innermost `Is` one more level.
#[test]
fn message_pack_takes_127_levels_and_names_its_limit() {
    with_server(async |peer| {
        peer.ask(&Packed(filter(63)), S).await.unwrap();
        let error = peer.ask(&Packed(filter(64)), S).await.unwrap_err().to_string();
        assert!(error.contains("limit of 128 levels") && !error.contains("same version"), "{error}");
    });
}

/// Reading one level of it takes at least 32 KiB of stack in any build, as a struct of many fields can.
#[derive(Debug, Serialize)]
struct Wide(Vec<Self>);

impl<'de> Deserialize<'de> for Wide {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = [0_u8; 32 << 10];
        black_box(&mut fields);
        let inner = Vec::deserialize(deserializer);
        black_box(&mut fields);
        inner.map(Self)
    }
}

#[test]
fn a_receiver_refuses_wide_levels_of_message_pack_that_would_overflow_its_stack() {
    with_server(async |peer| {
        let nested = |levels| WideRequest(wide(levels));
        let error = peer.call(Request::of(&nested(110), S).unwrap()).await.unwrap_err();
        assert!(error.to_string().contains(STACK) && is_too_large(&error), "{error}");
        peer.ask(&nested(20), S).await.unwrap();
    });
}

#[test]
fn a_program_with_larger_stacks_may_raise_the_budget() {
    in_child_process(|| {
        let encode = || {
            let deep = filter(200_000);
            let refused = Request::of(&deep, S).is_err();
            Encoding::set_stack_budget(400 << 20);
            (refused, Request::of(&deep, S).is_ok())
        };
        let thread = std::thread::Builder::new().stack_size(401 << 20).spawn(encode).unwrap();
        assert_eq!(thread.join().unwrap(), (true, true));
    });
}

#[derive(Serialize, Deserialize)]
struct Plain<T>(T);

impl<T: Serialize + for<'de> Deserialize<'de> + Send + 'static> TypedRequest for Plain<T> {
    const CHANNEL: Channel = Channel(6);
    type Reply = ();
}

fn wide(levels: usize) -> Wide {
    (1..levels).fold(Wide(Vec::new()), |inner, _| Wide(vec![inner]))
}

#[test]
fn a_thread_with_a_small_stack_refuses_what_does_not_fit_it() {
    fn is_too_deep<R: TypedRequest>(request: &R) -> bool {
        match Request::of(request, S).unwrap().read::<R>() {
            Ok(_) => false,
            Err(TypedError::TooDeep { .. }) => true,
            Err(other) => panic!("{other}"),
        }
    }
    in_child_process(|| {
        for stack_kib in [1_024, 512, 256] {
            let check = || {
                assert!(is_too_deep(&Plain(wide(40))) && is_too_deep(&Packed(wide(40))));
                assert!(!is_too_deep(&Plain(wide(2))) && !is_too_deep(&Packed(wide(2))));
                let deep = Packed(Leaked(Some(filter(200_000))));
                assert!(Request::of(&deep, S).is_err() && Request::of(&Plain(deep.0), S).is_err());
            };
            std::thread::Builder::new().stack_size(stack_kib << 10).spawn(check).unwrap().join().unwrap();
        }
    });
}

/// serde reads these into a buffer first, and then makes the value without reading another byte.
#[test]
fn wide_levels_inside_tag_untagged_and_flatten_overflow_no_stack() {
    #[derive(Serialize, Deserialize)]
    struct Holder {
        wide: Wide,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Has(Holder),
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Has(Holder),
    }
    #[derive(Serialize, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        has: Holder,
    }
    fn carried<T: Serialize + for<'de> Deserialize<'de> + Send + 'static>(value: T) -> T {
        Request::of(&Packed(value), S).unwrap().read::<Packed<T>>().unwrap().0
    }
    in_child_process(|| {
        let holder = || Holder { wide: wide(120) };
        let (Tagged::Has(tagged), Untagged::Has(untagged)) =
            (carried(Tagged::Has(holder())), carried(Untagged::Has(holder())));
        for holder in [tagged, untagged, carried(Flattened { has: holder() }).has] {
            assert_eq!(std::iter::successors(Some(&holder.wide), |wide| wide.0.first()).count(), 120);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_client_does_not_retry_a_request_that_is_too_deep_nor_avoid_its_server() {
    let mut cluster = TestCluster::new(Wire::memory());
    let servers = [0_usize, 1, 2].map(|number| {
        let router = Router::builder().answer(async |_, _: Packed<Filter>| Ok(())).build().unwrap();
        router.open_to_clients(Packed::<Filter>::CHANNEL);
        cluster.node(&format!("s{number}"), router, PoolConfig::default())
    });
    let credentials = cluster.client_credentials("app");
    let (transport, spawner) = cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
    let mut config = ConnectionConfig::new(servers.iter().map(|server| server.addr.to_string()));
    config.policy = Policy::RoundRobin;
    let client = ConnectionManager::start_on(host, &credentials, config).await.unwrap();
    let ask = async |ids| client.ask(&Packed(filter(ids)), Retry::Always, S).await;
    let error = ask(64).await.unwrap_err();
    assert!(matches!(error, RetryError::Operation { attempts: 1, .. }) && error.fate() == Fate::NotSent, "{error}");
    let handled = || servers.each_ref().map(|server| server.router.stats().requests);
    let before = handled();
    for _ in 0..30 {
        ask(1).await.unwrap();
    }
    assert_eq!(handled(), before.map(|requests| requests + 10));
}
