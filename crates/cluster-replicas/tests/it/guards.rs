//! What a store, a client or an operator is refused.

use std::path::Path;
use std::sync::atomic::Ordering;

use cluster_manager::health::ProblemKind;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::layers::{LayerError, LayerRequest, Layers};
use cluster_manager::{Channel, Encoding, Request, TypedRequest};
use cluster_replicas::{Change, ChangeError, FirstLayout, LAYOUT_FILE, Layout, Replicas, StoreError};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;

use crate::db::{Put, S, get, put};
use crate::fleet::{Fleet, TIMEOUT, failed_reads, id, until, write_all};

#[tokio::test(start_paused = true)]
async fn a_request_without_a_layout_is_rejected_and_a_handler_without_the_check_does_not_count() {
    #[derive(Serialize, Deserialize)]
    struct Plain;

    impl TypedRequest for Plain {
        const CHANNEL: Channel = Channel(3);
        type Reply = [u8; 16];
    }

    let mut fleet = Fleet::of(&["a"]).await;
    let error = fleet.nodes["a"].ask(&id("a"), &Put { key: 1, version: 1 }, S).await.unwrap_err();
    assert!(error.to_string().contains("names no layout"), "{error}");
    assert_eq!(fleet.keys_of("a"), [0; 0]);

    fleet.nodes["a"].router().answer(async |_, Plain| Ok([0; 16])).unwrap();
    let error = fleet.at("a").write("key", &Plain, S).await.unwrap_err();
    assert!(error.to_string().contains("`Store::answer`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_client_can_neither_manage_nor_supply_a_layout() {
    /// The crate's own request, as far as this test needs it.
    #[derive(Serialize, Deserialize)]
    enum LayoutControl {
        Learn(Layout),
    }

    impl TypedRequest for LayoutControl {
        const CHANNEL: Channel = Channel(u16::MAX);
        const ENCODING: Encoding = Encoding::MessagePack;
        type Reply = ();
    }

    let fleet = Fleet::of(&["a"]).await;
    let client = fleet.connect("a").await;
    assert_eq!(Replicas::of_client(&client).abandon(1, S).await, Err(ChangeError::NotAMember));

    let mut later = json!(fleet.settled().await);
    later["version"] = json!(9);
    let learn = Request::of(&LayoutControl::Learn(serde_json::from_value(later).unwrap()), S).unwrap();
    let error = client.get_connection().await.unwrap().call(learn).await.unwrap_err();
    assert!(error.to_string().contains("only members may supply"), "{error}");
    assert_eq!(fleet.settled().await.version(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_clients_request_goes_to_its_owner_even_if_avoided_and_to_no_other_if_that_is_gone() {
    let mut fleet = Fleet::of(&["a"]).await;
    fleet.start("b").await;
    fleet.settled().await;
    let client = fleet.connect("b").await;
    let replicas = Replicas::of_client(&client);
    assert!(client.mark_node_unhealthy(&id("a")));
    put(&replicas, 1, 1).await.unwrap();
    fleet.kill("a");
    assert!(get(&replicas, 1).await.is_err() && get(&replicas, 1).await.is_err());
    assert_eq!(fleet.nodes["b"].metrics_now().value("cluster_layout_requests_refused_total", "layout"), Some(0.0));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_prefers_a_member_without_the_layout_finds_it_elsewhere() {
    let mut fleet = Fleet::of(&["a"]).await;
    fleet.join("gateway", |builder| builder);
    fleet.connected().await;
    let client = fleet.connect("gateway").await.preferring(&id("gateway"));
    put(&Replicas::of_client(&client), 1, 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_operator_who_misspells_a_store_is_soon_told_which_there_are() {
    let mut fleet = Fleet::default();
    fleet.start("ann").await;
    fleet.start("bob").await;
    let layer = Layers::of(&fleet.nodes["ann"]).all().pop().unwrap();
    let parameters = [("stores".into(), "ann,bbo".into()), ("replicas".into(), "3".into())].into();
    let answer =
        timeout(4 * S, layer.answer(LayerRequest { may_change: true, route: "create".into(), parameters })).await;
    let is_helpful = |text: &str| text.starts_with("bbo is not") && text.contains("ann, bob");
    assert!(matches!(&answer, Ok(Err(LayerError::Unavailable(text))) if is_helpful(text)), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn nobody_adopts_a_second_layout_or_chooses_between_two() {
    let mut fleet = Fleet::of(&["a"]).await;
    fleet.start("c").await;
    let original = fleet.settled().await;
    let again = fleet.at("c").create(&FirstLayout::new([id("c")], 1), TIMEOUT).await.unwrap_err();
    assert!(again.to_string().contains("exists already"), "{again}");

    // b is started without seeds, and is given a layout by mistake.
    let others = std::mem::take(&mut fleet.nodes);
    fleet.start("b").await;
    fleet.create(&["b"]).await;
    let separate = fleet.change("b", Change::new().with_weight(id("b"), 2)).await;
    fleet.nodes.extend(others);
    fleet.nodes["b"].join([fleet.nodes["a"].local_addr()]).await.unwrap();
    for name in ["a", "b", "c"] {
        fleet.until_problem(name, ProblemKind::LAYOUT_CONFLICT, &format!("{} at b", separate.id())).await;
    }
    fleet.join("web", |builder| builder);
    fleet.connected().await;
    for newcomer in [fleet.at("web"), Replicas::of_client(&fleet.connect("a").await)] {
        let error = put(&newcomer, 1, 1).await.unwrap_err();
        assert!(error.to_string().contains("layout_conflict"), "{error}");
        assert_eq!(newcomer.layout(), None);
    }
    assert_eq!([fleet.at("a").layout(), fleet.at("b").layout()], [Some(original), Some(separate)]);
    let added = fleet.at("a").plan(&Change::new().adding(id("b")), TIMEOUT).await.unwrap_err();
    assert!(added.to_string().contains("give it an empty disk"), "{added}");
}

#[tokio::test(start_paused = true)]
async fn a_store_does_not_start_on_a_damaged_file_or_on_another_nodes_or_twice() {
    let mut fleet = Fleet::of(&["a"]).await;
    let of_a = fleet.nodes["a"].storage().read(&fleet.directory("a").join(LAYOUT_FILE)).unwrap();
    let (b, db) = (fleet.join("b", |builder| builder), fleet.db("b"));
    let file = Path::new("data").join(LAYOUT_FILE);
    for (bytes, reason) in [(&of_a[..], "it belongs to a"), (&of_a[..100], "it is damaged"), (&[], "it is damaged")] {
        b.storage().replace(&file, bytes.to_vec()).await.unwrap();
        let error = db.serve(&b, Path::new("data")).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert_eq!(b.storage().read(&file).unwrap(), bytes);
    }
    db.serve(&b, Path::new("empty")).await.unwrap();
    assert!(matches!(db.serve(&b, Path::new("another")).await, Err(StoreError::Twice)));
}

#[tokio::test(start_paused = true)]
async fn a_store_whose_directory_is_emptied_under_it_enforces_no_later_version_and_returns_as_a_new_disk() {
    let mut fleet = Fleet::of(&["a", "b", "c"]).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.nodes["c"].storage().set_aside(&fleet.directory("c").join(LAYOUT_FILE)).unwrap();
    fleet.db("c").entries.lock().clear();
    fleet.begin("a", Change::new().with_weight(id("a"), 2)).await;
    fleet.until_problem("c", ProblemKind::LAYOUT_STALLED, "was removed or changed").await;
    until("the change has finished", async || fleet.at("c").layout().unwrap().version() == 4).await;
    assert_eq!(fleet.at("c").status(S).await.unwrap().stores[2].version, 1);
    assert_eq!(fleet.db("c").copy_scans.load(Ordering::Relaxed), 0);
    assert_eq!(failed_reads(&fleet.at("c"), 1).await, 0);
    fleet.kill("c");
    fleet.start("c").await;
    fleet.until_problem("a", ProblemKind::STORE_EMPTY, "--replace c").await;
}

#[tokio::test(start_paused = true)]
async fn a_creation_that_meets_the_vote_for_an_unfinished_one_says_how_to_end_that() {
    let mut file: serde_json::Value =
        serde_json::from_str(include_str!("../../../../dev/stored/0.10.0/layout.json")).unwrap();
    (file["layout"], file["copied"]) = (json!(null), json!(0));
    let vote = &mut file["vote"]["layout"];
    (vote["version"], vote["phase"], vote["next_ring"]) = (json!(1), json!("stable"), json!(null));
    let mut fleet = Fleet::default();
    let (s1, directory) = (fleet.join("s1", |builder| builder), Path::new("data"));
    s1.storage().replace(&directory.join(LAYOUT_FILE), file.to_string().into()).await.unwrap();
    fleet.db("s1").serve(&s1, directory).await.unwrap();
    let error = fleet.at("s1").create(&FirstLayout::new([id("s1")], 3), TIMEOUT).await.unwrap_err().to_string();
    assert!(error.contains("s0, s1, s2 is unfinished") && error.contains("remove their layout files"), "{error}");
}
