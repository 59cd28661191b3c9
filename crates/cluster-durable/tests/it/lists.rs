//! Lists of keys and messages, and the view of states as JSON.

use std::collections::BTreeMap;

use cluster_durable::store::{self, Bytes, Commit, Head, Selection};
use cluster_durable::{DurableError, Settings};
use cluster_manager::pool::internal::encoding::write_message_pack;
use cluster_testkit::storage::StaleServer;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use serde::Serialize;
use serde_json::{Value, json};

use crate::fleet::{Fleet, S, Step, append};
use crate::node::Node;

fn keys(fleet: &mut Fleet, prefix: &str, after: Option<&str>, limit: u32) -> Result<Vec<String>, DurableError> {
    fleet.world.block_on(fleet.caller.keys(prefix, after, limit, 30 * S))
}

#[test]
fn a_member_without_a_store_pages_through_the_keys_of_all_shards() {
    let mut fleet = Fleet::new();
    fleet.start(2);
    for key in ["a", "a/", "a/1", "a/1\0", "a/2", "a/3", "a/é", "a0", "a%", "b"] {
        fleet.ask(key, &[append("x")]).unwrap();
    }
    fleet.ask("a/2", &[Step::Delete]).unwrap();
    fleet.ask("a/unchanged", &[]).unwrap();
    let pages = [None, Some("a/1"), Some("a/3"), Some("a/é")].map(|after| keys(&mut fleet, "a/", after, 2).unwrap());
    assert_eq!(pages, [&["a/", "a/1"][..], &["a/1\0", "a/3"], &["a/é"], &[]]);
    assert_eq!(keys(&mut fleet, "a%", Some("A"), 9).unwrap(), ["a%"]);
    assert_eq!(keys(&mut fleet, "", None, 1_000).unwrap().len(), 9);
    let long = "k".repeat(1025);
    for (prefix, after, limit) in [("", None, 0), ("", None, 1_001), (&*long, None, 1), ("", Some(&*long), 1)] {
        assert!(matches!(keys(&mut fleet, prefix, after, limit), Err(DurableError::Invalid(_))));
    }
}

#[test]
fn a_page_has_every_key_that_was_written_before_it_although_a_stale_server_answers() {
    for stale in [StaleServer::Replica { one_in: 2 }, StaleServer::FormerPrimary { one_in: 2 }] {
        let mut fleet = Fleet::new();
        fleet.store.set_stale(Some(stale));
        for count in 1..=12 {
            fleet.ask(&count.to_string(), &[append("x")]).unwrap();
            assert_eq!(keys(&mut fleet, "", None, 99).unwrap().len(), count, "{stale:?}");
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn postgres_reads_only_a_pages_rows_beside_a_larger_group_and_lists_without_its_index_too() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let node = Node::start(store::connect(&server.url()).await.unwrap(), Settings::default()).await;
    for key in ["0", "z'"] {
        node.ask(key, &[append("x")]).await;
    }
    server
        .sql("INSERT INTO durable_states SELECT 9, n::text::bytea, '' FROM generate_series(1, 20000) n")
        .await
        .unwrap();
    server.sql("CALL durable_list(1, 0, '', 9, NULL, NULL)").await.unwrap();
    let rows_read = "SELECT idx_tup_read FROM pg_stat_user_indexes WHERE indexrelname = 'durable_states_by_group'";
    server.until(rows_read, "2").await.unwrap();
    assert_eq!(node.texts.keys("", None, 9, 60 * S).await.unwrap(), ["0", "z'"]);
    server.sql("DROP INDEX durable_states_by_group").await.unwrap();
    assert_eq!(node.texts.keys("", Some("0"), 9, 60 * S).await.unwrap(), ["z'"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn postgres_pages_through_a_new_backlog_without_a_scan_and_finds_and_counts_its_few_failures_in_one() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 4, 1).await.unwrap();
    let backlog = "INSERT INTO durable_messages
        SELECT 1, n % 4, n / 7, int4send(n), n::text::bytea, n / 19998, '' FROM generate_series(0, 19999) n";
    server.sql(backlog).await.unwrap();
    let (mut all, mut failing) = (Selection::default(), Selection::default());
    all.limit = 10;
    for first in [0, 10, 20] {
        let page = store.messages(group, &all).await.unwrap().messages;
        assert!(page.iter().map(|message| message.key.parse::<u32>().unwrap()).eq(first..first + 10), "{page:?}");
        all.after = page.last().map(|last| (last.position.due, last.position.id.clone()));
    }
    (failing.only_failing, failing.wants_count, failing.limit) = (true, true, 10);
    assert_eq!(store.messages(group, &failing).await.unwrap().count, Some(2));

    // A connection reports what it has read when it ends.
    drop(store);
    server.until("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'", "1").await.unwrap();
    let scans =
        "SELECT (seq_tup_read + idx_tup_fetch) / 20000 FROM pg_stat_user_tables WHERE relname = 'durable_messages'";
    server.until(scans, "1").await.unwrap();
}

pub(crate) fn statement_in(page: &str) -> &str {
    page.split_once("```sql").unwrap().1.split_once("```").unwrap().0
}

#[derive(Serialize)]
enum Phase {
    Paid,
    Open { cents: u64 },
}

fn record(value: &impl Serialize) -> Bytes {
    write_message_pack(value, vec![0; 12]).unwrap().into()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_view_shows_each_state_as_json_and_a_damaged_one_as_null() {
    skip_without!(POSTGRES);
    let text = |len| "é\"\\\n<".repeat(len);
    let whole =
        [0, 127, 128, 255, 256, 65_536, 1 << 32, i64::MAX, -1, -32, -33, -129, -32_769, -(1 << 31) - 1, i64::MIN];
    let wide = Value::from_iter((0..20).map(|n| (n.to_string(), json!([n, {}, [], null, true, false]))));
    let same = [
        json!(whole),
        json!(u64::MAX),
        json!([0.1, -1.5, 0.25e-9]),
        json!([text(0), text(5), text(40), text(2_000), text(12_000)]),
        json!([wide, vec![7; 70_000]]),
    ];
    let mut cases = Vec::from_iter(same.map(|value| (record(&value), value)));
    cases.extend([
        (record(&Phase::Paid), json!("Paid")),
        (record(&Phase::Open { cents: 5 }), json!({ "Open": { "cents": 5 } })),
        (record(&(0.1_f32, -2.5_f32, f32::NAN, f64::INFINITY)), json!([0.1, -2.5, null, null])),
        (record(&BTreeMap::from([(1, BTreeMap::from([((2, "b"), 3)]))])), json!({ "1": { "[2,\"b\"]": 3 } })),
        (record(&("a\0\\000", Bytes::from_static(b"\x00\xff"))), json!(["a\u{fffd}\\000", "00ff"])),
    ]);
    let deep = [0x91; 200];
    let damaged: [&[u8]; 8] = [
        b"",
        b"\xc1",
        b"\x92\x01",
        b"\x01\x02",
        b"\xa2\xff\xfe",
        b"\xdd\xff\xff\xff\xff",
        b"\xdb\xff\xff\xff\xff",
        &deep,
    ];

    let server = Postgres::new().await.unwrap();
    let store = store::connect(&format!("{}&schema=shop", server.url())).await.unwrap();
    let mut commit = Commit::default();
    commit.head = Head { sequence: 1, ..Head::default() };
    commit.states.extend(cases.iter().enumerate().map(|(n, (body, _))| (format!("é{n}"), Some(body.clone()))));
    commit.states.extend(
        damaged.iter().enumerate().map(|(n, rest)| (format!("bad\0{n}"), Some([&[0; 12], *rest].concat().into()))),
    );
    commit.states.insert("extremes".into(), Some(record(&[f64::MAX, 5e-324])));
    store.commit(store.open("orders", 1, 0).await.unwrap(), &[commit.into()]).await.unwrap();

    let select = async |what: &str, which: &str| {
        let query = format!("SELECT {what} FROM shop.durable_json_states WHERE group_name = 'orders' AND {which}");
        server.sql(&query).await.unwrap()
    };
    for (n, (_, expected)) in cases.iter().enumerate() {
        let shown = select("state", &format!("key = 'é{n}'")).await;
        assert!(serde_json::from_str::<Value>(&shown).unwrap() == *expected, "{n}: {shown:.500}");
    }
    assert_eq!(select("count(*)", "state IS NULL AND key LIKE 'bad\u{fffd}_'").await, "8");
    assert_eq!(select("state = '[1.7976931348623157e308, 5e-324]'", "key_bytes = 'extremes'").await, "t");

    server.sql("CREATE ROLE reports; GRANT USAGE ON SCHEMA shop TO reports; GRANT SELECT ON shop.durable_json_states, shop.durable_states, shop.durable_groups TO reports").await.unwrap();
    let report = statement_in(include_str!("../../../../docs/durable/messages.md"));
    assert_eq!(server.sql(&format!("SET ROLE reports; SET search_path = shop; {report}")).await.unwrap(), "é6|5");
}

#[tokio::test]
async fn the_manuals_statements_list_the_states_that_have_a_field() {
    skip_without!(POSTGRES);
    let page = include_str!("../../../../docs/durable/changing-types.md");
    let (on_postgres, on_sqlite) = page.split_once("## Listing the states").unwrap().1.split_once("On SQLite").unwrap();
    let states = [
        ("ann", serde_json::json!({ "items": [], "fax": "123" })),
        ("bob", serde_json::json!({ "items": [], "fax": "" })),
        ("cy", serde_json::json!({ "items": [{ "fax": 7 }, { "fax": 0 }] })),
        ("di", serde_json::json!({ "items": ["pen"] })),
    ];
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    commit.states = states.iter().map(|(key, state)| ((*key).to_owned(), Some(record(state)))).collect();
    let (server, dir) = (Postgres::new().await.unwrap(), tempfile::tempdir().unwrap());
    for url in [server.url(), crate::tool::sqlite(&dir, "a")] {
        let store = store::connect(&url).await.unwrap();
        for name in ["carts", "other"] {
            store.commit(store.open(name, 1, 0).await.unwrap(), &[commit.clone().into()]).await.unwrap();
        }
    }
    assert_eq!(server.sql(statement_in(on_postgres)).await.unwrap(), "ann\ncy");
    let file = rusqlite::Connection::open(dir.path().join("a")).unwrap();
    let mut select = file.prepare(statement_in(on_sqlite).trim()).unwrap();
    let keys = Vec::<String>::from_iter(select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap));
    assert_eq!(keys, ["ann", "bob", "cy"]);
}
