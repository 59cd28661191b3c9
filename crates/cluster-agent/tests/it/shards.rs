//! Agents as the voters of members that serve shards, which run in the test's process.

use std::time::UNIX_EPOCH;

use cluster_manager::{Channel, Cluster, HandlerError, NodeId, Pki, Profile, TypedRequest};
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::admin::http;
use crate::agent::{Agent, Site, TIMEOUT, cluster, has, text, within};

#[derive(Serialize, Deserialize)]
pub(crate) struct Ping;

impl TypedRequest for Ping {
    const CHANNEL: Channel = Channel(100);
    type Reply = ();
}

/// Its first shard cannot be loaded.
struct Orders;

impl Service for Orders {
    type Request = Ping;
    type State = ();

    async fn load(&self, shard: &Shard, _: Option<Vec<u8>>) -> Result<(), HandlerError> {
        if shard.index() == 0 { Err(HandlerError::failed("its table is damaged")) } else { Ok(()) }
    }

    async fn handle(&self, _: &Shard, (): &mut (), _: Ping) -> Result<(), HandlerError> {
        Ok(())
    }
}

/// A member that serves the 8 shards of the group `orders`.
pub(crate) struct Server {
    pub(crate) shards: Shards<Ping>,
    pub(crate) cluster: Cluster,
    _runtime: Runtime,
}

impl Server {
    pub(crate) fn start(site: &Site, name: &str, seed: &Agent) -> Self {
        let runtime = Runtime::new().unwrap();
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        let credentials = Pki::new(site.pki()).load_or_issue(&NodeId::new(name).unwrap(), now).unwrap();
        let builder = Cluster::builder(credentials, Profile::Lan).bind(([127, 0, 0, 1], 0).into());
        let cluster = runtime.block_on(builder.seeds([&seed.bind]).start()).unwrap();
        let shards = Shards::new(&cluster, "orders", 8).unwrap();
        shards.serve(Orders, 1).unwrap();
        Self { shards, cluster, _runtime: runtime }
    }
}

#[test]
fn health_shows_the_shards_to_readers_only() {
    let site = Site::new("prod");
    let public = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let voter = site.agent("n1", &["--roster", "n1", "--admin", "127.0.0.1:0", "--metrics", &public]);
    let _server = Server::start(&site, "app", &voter);
    let shards =
        |addr: &str| serde_json::from_str::<Value>(&http(addr, "GET", "/healthz", "").1).unwrap()["shards"].take();
    let member = json!({ "node": "app", "weight": 1, "owned": 7, "moves": 0 });
    let expected = json!([{ "name": "orders", "count": 8, "unowned": 1, "members": [member] }]);
    within(TIMEOUT, || has(shards(voter.admin.as_ref().unwrap()).to_string(), &expected.to_string()));
    assert_eq!(shards(&public), json!([]));
}

#[test]
fn the_command_names_the_owner_of_a_key_or_says_why_it_has_none() {
    let site = Site::new("prod");
    let voter = site.agent("n1", &["--roster", "n1", "--admin", "127.0.0.1:0"]);
    let run = |args: &[&str]| cluster(&[args, &["--admin", voter.admin.as_deref().unwrap()]].concat());
    assert_eq!(text(&run(&["shards"]).stdout), "no member serves shards\n");
    let server = Server::start(&site, "app", &voter);
    within(TIMEOUT, || has(text(&run(&["shards", "orders"]).stdout), "app: 1-7\nno owner: 0\n"));
    let key_in = |shard| (0..).map(|n| format!("key {n}&")).find(|key| server.shards.shard_of(key) == shard).unwrap();
    assert_eq!(text(&run(&["shards", "orders", &key_in(5)]).stdout), "shard 5 of orders is served by app\n");
    within(TIMEOUT, || has(text(&run(&["shards", "orders", &key_in(0)]).stdout), "its table is damaged"));
    assert_eq!(run(&["shards", "orders", &key_in(0)]).status.code(), Some(1));
    has(text(&run(&["shards", "order"]).stderr), "known groups: orders").unwrap();
    has(text(&run(&["drain"]).stderr), "n1 serves no shards").unwrap();
}
