//! What a programmer reads after a mistake.

use std::time::Duration;

use cluster_pool::{Channel, Encoding, PeerConfig, PoolConfig, Request, Router, TypedRequest, typed_request_fn};
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;

#[derive(serde::Serialize, serde::Deserialize)]
struct Search {
    text: String,
}

impl TypedRequest for Search {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = String;
}

#[tokio::test]
async fn a_handler_of_plain_postcard_names_the_encoding_and_the_handler_of_a_typed_request() {
    let mut cluster = TestCluster::new(Wire::memory());
    let plain = typed_request_fn(|_, search: Search| async { Ok(search.text) });
    let router = Router::builder().on_request(Search::CHANNEL, plain).build().unwrap();
    let server = cluster.node("server", router, PoolConfig::default());
    let caller = cluster.node("caller", Router::new(), PoolConfig::default());
    let peer = caller.peer(&server, PeerConfig::default());
    let request = Request::of(&Search { text: "x".into() }, Duration::from_secs(10)).unwrap();
    let error = peer.call(request).await.unwrap_err().to_string();
    assert!(error.contains("in MessagePack") && error.contains("`Router::answer`"), "{error}");
}

#[test]
fn a_close_code_is_debugged_by_its_name() {
    let codes = [CloseCode::UNSUPPORTED, CloseCode::MISMATCH, CloseCode::application(7), CloseCode(999)];
    let expected = "[CloseCode::UNSUPPORTED, CloseCode::MISMATCH, CloseCode::application(7), CloseCode(999)]";
    assert_eq!(format!("{codes:?}"), expected);
}
