//! Floors on a real PostgreSQL: they spare a read the deleted messages, and hide no message from it.

use std::process::Stdio;
use std::sync::Arc;

use cluster_durable::Settings;
use cluster_durable::store::{self, Commit, Floor, Group, Message, Now, Page, Position, Scan, Scans, Store};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Child;

use crate::fleet::{S, SHARDS, append, tell};
use crate::node::{Log, Node};

const OF_0_7_0: &str = include_str!("../../../../dev/stored/0.7.0/schema.sql");

/// A time in 1970, which lies before every floor of an empty shard.
const LONG_AGO: u64 = 200_000;

/// The first byte of a message's id tells a plain message from a timer.
const PLAIN: &str = "03";
const TIMER: &str = "04";

/// A transaction of `psql` that stays open until it is committed or dropped.
pub(crate) struct Transaction(Child);

impl Transaction {
    pub(crate) async fn begin(server: &Postgres, statements: &str) -> Self {
        let mut psql = server.program("psql");
        psql.args(["-Xqo/dev/null", "-vON_ERROR_STOP=1"]).stdin(Stdio::piped()).kill_on_drop(true);
        let mut child = psql.spawn().unwrap();
        let script = format!("BEGIN; {statements}; SELECT 'is open';\n");
        child.stdin.as_mut().unwrap().write_all(script.as_bytes()).await.unwrap();
        let open = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND query ~ 'is open'";
        server.until(open, "1").await.unwrap();
        Self(child)
    }

    pub(crate) async fn commit(mut self) {
        self.0.stdin.take().unwrap().write_all(b"COMMIT;\n").await.unwrap();
        assert!(self.0.wait().await.unwrap().success());
    }
}

/// The reader of the only shard of a group, whose messages are all for the key `k`.
struct Reader {
    store: Arc<dyn Store>,
    group: Group,
}

impl Reader {
    async fn connect(url: &str) -> Self {
        let store = store::connect(url).await.unwrap();
        Self { group: store.open("g", 1, 0).await.unwrap(), store }
    }

    async fn page(&self, fill: impl FnOnce(&mut Scan)) -> Page {
        let mut scan = Scan::default();
        scan.limit = 9;
        fill(&mut scan);
        let mut scans = Scans::default();
        scans.now = Now::at(1 << 62);
        scans.scans.push(scan);
        self.store.due(self.group, &scans).await.unwrap().rows.remove(0)
    }

    async fn renew(&self, floor: Option<Floor>) -> Option<Floor> {
        self.page(|scan| (scan.floor, scan.renews_floor) = (floor, true)).await.floor
    }

    /// The times of the messages that a read of the key finds.
    async fn dues(&self, floor: Option<Floor>) -> Vec<u64> {
        let page = self.page(|scan| (scan.floor, scan.key) = (floor, Some("k".into()))).await;
        page.messages.iter().map(|message| message.position.due).collect()
    }
}

async fn server_and_reader() -> (Postgres, Reader) {
    let server = Postgres::new().await.unwrap();
    let reader = Reader::connect(&server.url()).await;
    (server, reader)
}

fn insertion(due: u64) -> String {
    format!("INSERT INTO durable_messages SELECT id, 0, {due}, '\\x{PLAIN}', 'k', 0, '' FROM durable_groups")
}

/// A commit of one message in the first group, as a release makes it that calls this procedure.
fn released_commit(procedure: &str, due: u64, id: &str) -> String {
    let nothing = |lists| "'{}', ".repeat(lists);
    let head = "1, '{0}', '{0}', '{0}', '{0}', '{0}'";
    let message = format!("'{{0}}', '{{{due}}}', ARRAY['\\x{id}'::bytea], '{{k}}', '{{0}}', '{{m}}'");
    match procedure {
        "durable_commit" => format!("CALL {procedure}({head}, {} '{{1}}', {message}, NULL)", nothing(10)),
        _ => format!("CALL {procedure}({head}, '{{1}}', {} '{{1}}', '{{1}}', {message}, '{{}}', NULL)", nothing(14)),
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn behind_a_long_transaction_a_message_does_not_pass_the_deleted_ones_of_its_key() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap().open("texts", SHARDS, 0).await.unwrap();
    let _backup = Transaction::begin(&server, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await;
    // The index has these entries under the key, so their shard does not matter.
    let deleted = "INSERT INTO durable_messages SELECT id, 0, n, '', 'busy', 0, '' FROM durable_groups, generate_series(1, 30000) n;
        DELETE FROM durable_messages";
    server.sql(deleted).await.unwrap();

    let node = Node::start(store::connect(&server.url()).await.unwrap(), Settings::default()).await;
    let mut revision = 0;
    for number in 0..10 {
        node.ask("payer", &[tell("busy", &[append(&number.to_string())])]).await;
        revision = node.texts.read("busy", Some(revision), 30 * S).await.unwrap().revision;
    }
    assert_eq!(node.text("busy").await, "0123456789");
    node.cluster.shutdown(30 * S).await;

    // A session reports its counts when it ends.
    let end =
        "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'cluster-durable'";
    server.until(end, "0").await.unwrap();
    let entries = "SELECT idx_tup_read FROM pg_stat_user_indexes WHERE indexrelname = 'durable_messages_by_key'";
    server.until(&format!("SELECT ({entries}) > 0"), "t").await.unwrap();
    let entries: u32 = server.sql(entries).await.unwrap().parse().unwrap();
    // A read may pass the messages before it, which are too young for the floor. One pass over the others has 30,000 entries.
    assert!(entries < 1_000, "{entries}");
}

/// The other tests would pass without any floor.
#[tokio::test]
async fn a_read_of_a_key_begins_at_the_floor_and_a_read_of_its_shard_does_not() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    server.sql("ALTER TABLE durable_messages ENABLE TRIGGER durable_guard_floors").await.unwrap();
    let floor = reader.renew(None).await;
    server.sql(&format!("SET session_replication_role = replica; {}", insertion(LONG_AGO))).await.unwrap();
    assert_eq!((reader.dues(floor).await, reader.dues(None).await), (vec![], vec![LONG_AGO]));
    assert_eq!(reader.page(|scan| scan.floor = floor).await.messages.len(), 1);
    assert_eq!(reader.renew(None).await.unwrap().due, LONG_AGO);
}

#[tokio::test]
async fn a_late_message_or_an_overdue_timer_of_any_release_is_found_also_after_that_releases_repair() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    for (procedure, repair) in [
        ("durable_commit", include_str!("../../migrations/postgres/0001_format_1.sql")),
        ("durable_commit_all", include_str!("../../migrations/postgres/0005_services.sql")),
        ("durable_commit_indexed", include_str!("../../migrations/postgres/0006_bounded_calls.sql")),
    ] {
        server.sql(repair).await.unwrap();
        for kind in [PLAIN, TIMER] {
            server.sql("DELETE FROM durable_messages").await.unwrap();
            let floor = reader.renew(None).await;
            let late = floor.unwrap().due - 1;
            server.sql(&released_commit(procedure, late, kind)).await.unwrap();
            assert_eq!(reader.dues(floor).await, [late], "{procedure}, {kind}");
            assert_eq!(reader.renew(floor).await.unwrap().due, late, "{procedure}, {kind}");

            // A cursor that has passed the late message learns of it from the next one.
            server.sql(&insertion(1 << 60)).await.unwrap();
            let behind = |scan: &mut Scan| (scan.floor, scan.earlier_from, scan.after.due) = (floor, Some(0), late + 1);
            assert_eq!(reader.page(behind).await.earlier["k"].len(), 1, "{procedure}, {kind}");
        }
    }
}

#[tokio::test]
async fn a_commit_that_stalls_holds_the_floor_whether_or_not_it_began_in_time() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    for horizon in [LONG_AGO / 1_000, LONG_AGO / 1_000 + 1] {
        server
            .sql(&format!("DELETE FROM durable_messages; SELECT setval('durable_horizon', {horizon})"))
            .await
            .unwrap();
        let stalled = Transaction::begin(&server, &insertion(LONG_AGO)).await;
        let floor = reader.renew(None).await;
        assert!(floor.unwrap().due <= LONG_AGO, "{floor:?}");
        stalled.commit().await;
        assert_eq!(reader.dues(floor).await, [LONG_AGO]);
    }
}

#[tokio::test]
async fn a_strangers_open_write_holds_no_floor() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    let _stranger = Transaction::begin(&server, "CREATE TABLE own AS SELECT 1; SELECT pg_advisory_xact_lock(1)").await;
    assert!(reader.renew(None).await.unwrap().due > LONG_AGO);
}

#[tokio::test]
async fn after_the_clock_was_set_back_no_message_is_hidden_and_floors_hold_again() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    for renews_first in [false, true] {
        // This is what a renewal leaves while the clock is an hour ahead.
        let now = reader.renew(None).await.unwrap();
        let ahead = Some(Floor { due: now.due + 3_600_000, ..now });
        server.sql(&format!("SELECT setval('durable_horizon', {})", now.due / 1_000 + 3_600)).await.unwrap();
        if renews_first {
            reader.renew(None).await;
        }
        let due = now.due + 1_800_000;
        server.sql(&insertion(due)).await.unwrap();
        assert_eq!(reader.dues(ahead).await, [due], "{renews_first}");

        server.sql("DELETE FROM durable_messages").await.unwrap();
        reader.renew(ahead).await;
        let floor = reader.renew(None).await.unwrap();
        server.sql(&format!("{}; DELETE FROM durable_messages", insertion(due))).await.unwrap();
        assert_eq!(reader.renew(None).await.unwrap().epoch, floor.epoch, "{renews_first}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_floor_of_a_former_primary_hides_nothing_on_its_successor() {
    skip_without!(POSTGRES);
    let (former, reader) = server_and_reader().await;
    let promoted = former.add_standby().await.unwrap();
    promoted.promote().await.unwrap();
    // The successor never learns of this horizon, so nothing is late there.
    let floor = reader.renew(None).await;
    assert!(floor.unwrap().due > LONG_AGO);
    promoted.sql(&insertion(LONG_AGO)).await.unwrap();
    assert_eq!(Reader::connect(&promoted.url()).await.dues(floor).await, [LONG_AGO]);
}

#[tokio::test]
async fn without_its_guard_there_is_no_floor_and_an_older_one_never_holds_again() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    server.sql("CREATE USER sender; GRANT SELECT, INSERT ON durable_groups, durable_messages TO sender").await.unwrap();
    let trigger = |verb| format!("ALTER TABLE durable_messages {verb} TRIGGER durable_guard_floors");
    let (log, _guard) = Log::capture();
    // A start repairs what is lost, and leaves alone what the owner has set.
    for (removal, repair) in [
        (&*trigger("DISABLE"), Some(&*trigger("ENABLE"))),
        (
            "REVOKE USAGE ON durable_late_inserts FROM PUBLIC",
            Some("GRANT USAGE ON public.durable_late_inserts TO PUBLIC"),
        ),
        ("DROP TRIGGER durable_guard_floors ON durable_messages", None),
        ("DROP SEQUENCE durable_horizon", None),
        ("DROP SEQUENCE durable_late_inserts", None),
    ] {
        server.sql("DELETE FROM durable_messages").await.unwrap();
        let floor = reader.renew(None).await;
        assert!(floor.is_some(), "before {removal}");
        server.sql(&format!("{removal}; SET ROLE sender; {}", insertion(LONG_AGO))).await.unwrap();
        assert_eq!((reader.dues(floor).await, reader.renew(floor).await), (vec![LONG_AGO], None), "{removal}");
        store::connect(&server.url()).await.unwrap();
        if let Some(repair) = repair {
            assert_eq!(reader.renew(floor).await, None, "{removal}");
            assert!(!repair.starts_with("GRANT") || log.text().contains(repair), "{}", log.text());
            server.sql(repair).await.unwrap();
        }
        assert_eq!(reader.dues(floor).await, [LONG_AGO], "{removal}");
    }
    assert!(reader.renew(None).await.is_some());
}

#[tokio::test]
async fn a_late_message_of_a_session_that_acts_as_a_replica_is_found() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    let floor = reader.renew(None).await;
    server.sql(&format!("SET session_replication_role = replica; {}", insertion(LONG_AGO))).await.unwrap();
    assert_eq!((floor.is_some(), reader.dues(floor).await), (true, vec![LONG_AGO]));
}

#[tokio::test]
async fn the_owners_start_mends_each_setting_that_hides_a_late_message_and_another_users_names_it() {
    skip_without!(POSTGRES);
    let (server, _) = server_and_reader().await;
    server.sql("CREATE USER app; GRANT ALL ON ALL TABLES IN SCHEMA public TO app").await.unwrap();
    let warnings = async |user: &str| {
        let (log, _guard) = Log::capture_at(tracing::Level::WARN);
        (Reader::connect(&(server.url() + user)).await, log.text())
    };
    for (setting, remedy) in [
        ("ALTER SEQUENCE durable_late_inserts CACHE 20", "CACHE 1"),
        (
            "ALTER DATABASE postgres SET session_replication_role = replica;
            ALTER TABLE durable_messages ENABLE TRIGGER durable_guard_floors",
            "ENABLE ALWAYS",
        ),
    ] {
        server.sql(setting).await.unwrap();
        let (_, warning) = warnings("&user=app").await;
        assert!(warning.contains(remedy), "{setting}: {warning}");
        let (reader, warning) = warnings("").await;
        assert_eq!(warning, "", "{setting}");

        // With a cache, the second late insert of a session would leave the epoch as it is.
        let mut commit = Commit::default();
        commit.head = reader.store.fence(reader.group, 0, 0).await.unwrap();
        for _ in 0..2 {
            server.sql("DELETE FROM durable_messages").await.unwrap();
            let floor = reader.renew(None).await;
            commit.expected = commit.head.sequence;
            commit.head.sequence += 1;
            let position = Position { shard: 0, due: LONG_AGO, id: vec![3].into() };
            commit.sent = vec![Message { position, key: "k".into(), failures: 0, body: "m".into() }];
            reader.store.commit(reader.group, &[Arc::new(commit.clone())]).await.unwrap();
            assert_eq!((floor.is_some(), reader.dues(floor).await), (true, vec![LONG_AGO]), "{setting}");
        }
    }
}

#[tokio::test]
async fn a_migrating_user_who_has_lost_all_rights_fails_no_commit_and_no_read() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    let retire = "CREATE USER retired; REVOKE ALL ON SCHEMA public FROM PUBLIC;
        ALTER FUNCTION durable_guard_floors OWNER TO retired; ALTER FUNCTION durable_floor_bound OWNER TO retired";
    server.sql(&format!("{retire}; {}", insertion(LONG_AGO))).await.unwrap();
    assert_eq!((reader.renew(None).await, reader.dues(None).await), (None, vec![LONG_AGO]));
}

#[tokio::test]
async fn a_stricter_isolation_or_a_read_only_database_gives_no_floor_and_no_error() {
    skip_without!(POSTGRES);
    let (server, reader) = server_and_reader().await;
    for (name, strict, usual) in [
        ("default_transaction_isolation", "repeatable read", "read committed"),
        ("default_transaction_read_only", "on", "off"),
    ] {
        server.set(name, strict).await.unwrap();
        assert_eq!(reader.renew(None).await, None, "{name}");
        server.set(name, usual).await.unwrap();
    }
}

#[tokio::test]
async fn a_user_with_the_rights_of_0_7_0_sends_and_gets_floors() {
    skip_without!(POSTGRES);
    let (server, url) = crate::rights::server().await;
    let reader = Reader::connect(&url).await;
    let floor = reader.renew(None).await;
    assert!(floor.is_some());
    let insertion = insertion(LONG_AGO).replace("durable_", "shop.durable_");
    server.sql(&format!("SET ROLE app; SET search_path = ''; {insertion}")).await.unwrap();
    assert_eq!(reader.dues(floor).await, [LONG_AGO]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_upgrade_beside_an_open_write_starts_without_the_guard_and_a_later_start_adds_it() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_7_0).await.unwrap();
    let writer = Transaction::begin(&server, "DELETE FROM durable_messages").await;
    let (log, _guard) = Log::capture();
    let reader = Reader::connect(&server.url()).await;
    assert_eq!(reader.renew(None).await, None);
    let pid = server.sql("SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction'").await.unwrap();
    assert!(
        log.text().contains("lacks the trigger") && log.text().contains(&format!("process {pid} ")),
        "{}",
        log.text()
    );

    writer.commit().await;
    store::connect(&server.url()).await.unwrap();
    assert!(reader.renew(None).await.is_some());
}
