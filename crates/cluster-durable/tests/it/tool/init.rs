//! Which stores a deployed node creates its groups in, and the command `init`.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use cluster_durable::store::{self, Arbiter, Options, Store};
use cluster_durable::{Durable, Entity, Settings, StoreReadiness};
use cluster_manager::pool::identity::Validity;
use cluster_manager::{Cluster, ClusterBuilder, ClusterConfig, NodeId, Profile, Roster, Token, TokenSource};
use outside_tools::postgres::{Postgres, USER};
use outside_tools::skip_without;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::rig::{fail, succeed};
use super::{command, run, sqlite};
use crate::fleet::{Copies, S, SHARDS, Texts, append};
use crate::postgres::until;

const NO_GROUP: &str = "it has neither this group nor another that this node serves";

fn token() -> TokenSource {
    TokenSource::new(Token::from_bytes([1; 32])).holder(&NodeId::new("a").unwrap())
}

/// A cluster of one node.
struct Service {
    cluster: Cluster,
    settings: Settings,
}

impl Service {
    async fn start() -> Self {
        Self::of(Cluster::from_token(token(), Profile::Local).await.unwrap()).await
    }

    async fn of(builder: ClusterBuilder) -> Self {
        let cluster = builder.bind("127.0.0.1:0".parse().unwrap()).start().await.unwrap();
        let mut settings = Settings::default();
        settings.arbiter = Some(Arbiter::Store);
        Self { cluster, settings }
    }

    async fn serve<E: Entity>(&self, name: &str, entity: E, store: &Arc<dyn Store>) -> Durable<E> {
        let group = Durable::new(&self.cluster, name, SHARDS).unwrap();
        group.serve(entity, Arc::clone(store), self.settings.clone()).await.unwrap();
        group
    }

    async fn assert_waits(&self, reason: &str) {
        let health = self.cluster.health().await;
        let problems = health.diagnose();
        let mut awaited = problems.iter().filter(|problem| problem.kind.as_str() == "durable_store_awaited");
        let says_why = awaited.any(|it| it.text.contains(reason) && it.text.contains("`cluster-durable init`"));
        assert!(says_why && !health.is_ready(), "{problems:?}");
        assert!(!problems.iter().any(|problem| problem.text.contains("start one of its servers")), "{problems:?}");
    }

    async fn until_ready(&self) {
        until(async || self.cluster.health().await.is_ready()).await;
    }

    async fn stop(self) {
        self.cluster.shutdown(10 * S).await;
    }
}

async fn lazily(url: &str) -> Arc<dyn Store> {
    store::connect_with(url, Options::default().lazy()).await.unwrap()
}

async fn text_of(texts: &Durable<Texts>) -> String {
    texts.read("k", None, 60 * S).await.unwrap().state
}

/// `is_untouched` says whether nothing has been created at the URL.
async fn deploy_two_services(url: &str, reason: &str, is_untouched: impl AsyncFn() -> bool) {
    let first = Service::start().await;
    let texts = first.serve("texts", Texts::<1>, &lazily(url).await).await;
    first.assert_waits(reason).await;
    assert!(texts.ask("k", vec![append("early")], S / 4).await.is_err());
    assert!(is_untouched().await);
    succeed(url, &["init"]).await;
    texts.ask("k", vec![append("first")], 60 * S).await.unwrap();
    first.stop().await;

    let second = Service::start().await;
    let store = lazily(url).await;
    let _copies = second.serve("copies", Copies, &store).await;
    second.assert_waits(NO_GROUP).await;
    assert_eq!(store.find("copies").await.unwrap(), None);
    succeed(url, &["init", "--another-service"]).await;
    second.until_ready().await;
    second.stop().await;
    assert!(!store.expects_group("third").await.unwrap());

    let again = Service::start().await;
    assert_eq!(text_of(&again.serve("texts", Texts::<1>, &lazily(url).await).await).await, "first");
    again.stop().await;
}

#[tokio::test]
async fn each_service_waits_for_its_own_init_and_creates_no_file_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let is_untouched = async || std::fs::read_dir(&dir).unwrap().next().is_none();
    deploy_two_services(&sqlite(&dir, "store"), "the file does not exist", is_untouched).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn each_service_waits_for_its_own_init_and_creates_no_table_or_schema_meanwhile() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let objects = "SELECT (SELECT count(*) FROM pg_class), (SELECT count(*) FROM pg_namespace)";
    // Each URL finds the tables of those before it in the same database.
    for option in ["&schema=o%27%5Cshop", "", "&schema=shop"] {
        let before = server.sql(objects).await.unwrap();
        let is_untouched = async || server.sql(objects).await.unwrap() == before;
        deploy_two_services(&(server.url() + option), "it has no tables", is_untouched).await;
    }
}

fn assert_init_warns_of_nothing(url: &str) {
    let output = command(url, &["init"]).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && !said.contains("WARN"), "{said}");
}

#[test]
fn init_creates_a_file_without_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    assert_init_warns_of_nothing(&sqlite(&dir, "store"));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn init_creates_tables_without_a_warning() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    assert_init_warns_of_nothing(&server.url());
}

#[tokio::test]
async fn only_nodes_for_trials_and_tests_create_groups_without_init() {
    let authority = Cluster::local_authority("test").unwrap();
    let validity = Validity::days(UNIX_EPOCH.elapsed().unwrap().as_secs(), 1);
    let credentials = || authority.issue(&NodeId::new("a").unwrap(), validity).unwrap();
    let with_profile = |profile| move |config: &mut ClusterConfig| *config = ClusterConfig::new(profile);
    let builders = [
        ("a token", Cluster::from_token(token(), Profile::Lan).await.unwrap(), false),
        ("a token on one machine", Cluster::from_token(token(), Profile::Local).await.unwrap(), false),
        ("a source", Cluster::from_source(Arc::new(token()), Profile::Wan).await.unwrap(), false),
        ("a certificate", Cluster::builder(credentials(), Profile::Lan), false),
        (
            "short timeouts",
            Cluster::builder(credentials(), Profile::Lan).configure(with_profile(Profile::Local)),
            false,
        ),
        ("a test", Cluster::builder(credentials(), Profile::Local), true),
        ("a local node", Cluster::local("a", &authority), true),
        ("long timeouts", Cluster::local("a", &authority).configure(with_profile(Profile::Lan)), true),
    ];
    for (what, builder, creates) in builders {
        let dir = tempfile::tempdir().unwrap();
        let (service, store) = (Service::of(builder).await, store::connect(&sqlite(&dir, "store")).await.unwrap());
        let _texts = service.serve("texts", Texts::<1>, &store).await;
        assert_eq!(store.find("texts").await.unwrap().is_some(), creates, "{what}");
        if !creates {
            service.assert_waits(NO_GROUP).await;
        }
        service.stop().await;
    }
}

#[tokio::test]
async fn init_can_be_repeated_until_the_store_is_in_service_and_then_leaves_no_mark() {
    let dir = tempfile::tempdir().unwrap();
    let url = sqlite(&dir, "store");
    for _repeat in 0..2 {
        succeed(&url, &["init"]).await;
    }
    let store = lazily(&url).await;
    store.open("texts", SHARDS, 5).await.unwrap();
    let refusal = run(&url, &["init"], &[]).await.unwrap_err();
    assert!(refusal.contains(r#"["texts"]"#) && refusal.contains("--another-service"), "{refusal}");
    assert!(!store.expects_group("copies").await.unwrap());
}

#[tokio::test]
async fn a_new_group_joins_one_that_is_served_in_either_order() {
    let dir = tempfile::tempdir().unwrap();
    for is_new_first in [true, false] {
        let url = sqlite(&dir, &is_new_first.to_string());
        // So a store of an earlier release looks, which has no mark.
        store::connect(&url).await.unwrap().open("texts", SHARDS, 5).await.unwrap();
        let (service, store) = (Service::start().await, lazily(&url).await);
        let (_texts, copies) = if is_new_first {
            let copies = service.serve("copies", Copies, &store).await;
            (service.serve("texts", Texts::<1>, &store).await, copies)
        } else {
            (service.serve("texts", Texts::<1>, &store).await, service.serve("copies", Copies, &store).await)
        };
        assert_eq!(copies.read("k", None, 60 * S).await.unwrap().revision, 0);
        service.until_ready().await;
        service.stop().await;
    }
}

#[tokio::test]
async fn a_removed_group_waits_for_init_even_beside_one_that_is_served() {
    let dir = tempfile::tempdir().unwrap();
    let url = sqlite(&dir, "store");
    let store = store::connect(&url).await.unwrap();
    store.open("texts", SHARDS, 5).await.unwrap();
    for origin in [6, 7] {
        store.open("copies", SHARDS, origin).await.unwrap();
        succeed(&url, &["remove", "copies", "--yes"]).await;
    }
    let service = Service::start().await;
    let _texts = service.serve("texts", Texts::<1>, &store).await;
    let _copies = service.serve("copies", Copies, &store).await;
    assert_eq!(store.find("copies").await.unwrap(), None);
    service.assert_waits("this group was removed").await;
    succeed(&url, &["init", "--recreate", "copies"]).await;
    service.until_ready().await;
    service.stop().await;
}

async fn recreate_one_of_two(url: &str) {
    let store = store::connect(url).await.unwrap();
    for name in ["texts", "copies"] {
        store.open(name, SHARDS, 5).await.unwrap();
        succeed(url, &["remove", name, "--yes"]).await;
    }
    let expected = async || {
        let expects = async |name| store.expects_group(name).await.unwrap();
        [expects("texts").await, expects("copies").await, expects("new").await]
    };
    for args in [&["init"][..], &["init", "--another-service"]] {
        succeed(url, args).await;
        assert_eq!(expected().await, [false, false, true], "{args:?}");
    }
    let service = Service::start().await;
    let texts = service.serve("texts", Texts::<1>, &store).await;
    service.assert_waits("this group was removed").await;
    fail(url, &["init", "--recreate=copies", "--recreate=text"], r#"["copies", "texts"]"#).await;
    assert_eq!(expected().await, [false, false, true]);
    succeed(url, &["init", "--recreate=texts"]).await;
    assert_eq!(text_of(&texts).await, "");
    let _copies = service.serve("copies", Copies, &store).await;
    service.assert_waits("this group was removed").await;
    assert_eq!(expected().await, [true, false, false]);
    service.stop().await;
}

#[tokio::test]
async fn init_brings_back_only_the_removed_groups_that_it_names() {
    recreate_one_of_two(&sqlite(&tempfile::tempdir().unwrap(), "store")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn init_brings_back_only_the_removed_groups_that_it_names_on_postgres() {
    skip_without!(POSTGRES);
    recreate_one_of_two(&Postgres::new().await.unwrap().url()).await;
}

#[tokio::test]
async fn a_second_url_that_leads_to_the_first_database_stalls_even_a_node_that_needs_only_one_store() {
    let dir = tempfile::tempdir().unwrap();
    let url = sqlite(&dir, "first");
    for _repeat in 0..2 {
        succeed(&url, &["init"]).await;
    }
    let mut service = Service::start().await;
    service.settings.readiness = StoreReadiness::Any;
    let texts = service.serve("texts", Texts::<1>, &lazily(&url).await).await;
    assert_eq!(text_of(&texts).await, "");
    let _copies = service.serve("copies", Copies, &lazily(&url).await).await;
    service.assert_waits(NO_GROUP).await;
    service.stop().await;
}

#[tokio::test]
async fn a_node_with_voters_waits_for_init_too() {
    let dir = tempfile::tempdir().unwrap();
    let url = sqlite(&dir, "store");
    let service = Service { settings: Settings::default(), ..Service::start().await };
    service.cluster.set_roster(Roster::new(["a"]).unwrap()).unwrap();
    let texts = service.serve("texts", Texts::<1>, &store::connect(&url).await.unwrap()).await;
    service.assert_waits(NO_GROUP).await;
    succeed(&url, &["init"]).await;
    assert_eq!(text_of(&texts).await, "");
    service.stop().await;
}

#[tokio::test]
async fn a_restore_an_import_and_a_move_need_no_init_and_use_one_up() {
    let dir = tempfile::tempdir().unwrap();
    for (verb, has_init) in ["restore", "import", "move"].into_iter().flat_map(|verb| [(verb, false), (verb, true)]) {
        let [source, target] = ["source", "target"].map(|side| sqlite(&dir, &format!("{side}-{verb}-{has_init}")));
        store::connect(&source).await.unwrap().open("texts", SHARDS, 5).await.unwrap();
        let store = lazily(&target).await;
        assert!(store.expects_group("texts").await.is_err());
        if has_init {
            succeed(&target, &["init"]).await;
        }
        let copied = match verb {
            "restore" => run(&target, &[verb, "-"], &run(&source, &["backup", "-"], &[]).await.unwrap()).await,
            "import" => {
                run(&target, &[verb, "-"], &run(&source, &["export", "--keep-open", "texts", "-"], &[]).await.unwrap())
                    .await
            }
            _ => run(&source, &[verb, "--to", &target], &[]).await,
        };
        copied.unwrap();
        assert!(store.expects_group("texts").await.unwrap() && !store.expects_group("other").await.unwrap(), "{verb}");
        // A node must get as far as to learn why the source is closed.
        assert!(lazily(&source).await.expects_group("texts").await.unwrap());
        succeed(&target, &["remove", "texts", "--yes"]).await;
        assert!(!store.expects_group("texts").await.unwrap(), "{verb}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_managed_schema_needs_init_by_its_owner_and_no_further_right() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let owner = server.url() + "&schema=shop";
    store::connect(&owner).await.unwrap();
    let page = include_str!("../../../../../docs/durable/databases.md");
    let grants = page.lines().filter_map(|line| line.strip_prefix("  -c 'GRANT ")?.split('\'').next());
    let grants = String::from_iter(grants.map(|grant| format!("GRANT {grant};")));
    let rights = format!("CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA shop TO app; SET search_path = shop; {grants}");
    server.sql(&rights).await.unwrap();
    let url = owner.replacen(&format!("{USER}@"), "app@", 1);

    let service = Service::start().await;
    let texts = service.serve("texts", Texts::<1>, &lazily(&url).await).await;
    service.assert_waits(NO_GROUP).await;
    assert!(run(&url, &["init"], &[]).await.unwrap_err().contains("as the owner of the tables"));
    succeed(&owner, &["init"]).await;
    texts.ask("k", vec![append("first")], 60 * S).await.unwrap();
    service.stop().await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn init_waits_for_a_database_that_is_starting() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    server.crash();
    let mut init = tokio::process::Command::from(command(&server.url(), &["init"])).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(init.stderr.take().unwrap()).lines();
    let said = lines.next_line().await.unwrap().unwrap();
    assert!(said.starts_with("waiting for up to 60s for the database"), "{said}");
    server.restart().await.unwrap();
    assert!(init.wait().await.unwrap().success());
    assert!(lazily(&server.url()).await.expects_group("texts").await.unwrap());
}

#[tokio::test]
async fn a_store_that_the_init_of_0_10_0_has_prepared_takes_one_service() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/stored/0.10.0/init.db"), dir.path().join("store"))
        .unwrap();
    let store = lazily(&sqlite(&dir, "store")).await;
    assert!(store.expects_group("texts").await.unwrap());
    store.open("texts", SHARDS, 5).await.unwrap();
    assert!(!store.expects_group("copies").await.unwrap());
}
