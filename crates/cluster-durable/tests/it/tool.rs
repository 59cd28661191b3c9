//! The program `cluster-durable`, on real stores.

mod backups;
mod conventions;
mod exports;
mod full_disks;
mod idle_sessions;
mod init;
mod lost_targets;
mod moves;
mod outputs;
mod paused_nodes;
mod read_only;
mod rig;
mod row_security;
mod sequences;

use std::io::Write as _;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{self, Arbiter, Commit, Lookup, Message, Position, Receipt, Selection};
use cluster_durable::{DurableError, Settings};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tempfile::TempDir;

use crate::fleet::{S, SHARDS, Step, append};
use crate::node::Node;
use crate::stores::bodies;

/// More than one page.
const ROWS: u32 = 2_500;

const COUNT_STATES: &str = "SELECT count(*) FROM durable_states";

fn command(url: &str, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cluster-durable"));
    command.env("DATABASE_URL", url).args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The nodes of a test go on meanwhile.
pub(crate) async fn run(url: &str, args: &[&str], input: &[u8]) -> Result<Vec<u8>, String> {
    let (mut child, input) = (command(url, args).spawn().unwrap(), input.to_vec());
    let ended = tokio::task::spawn_blocking(move || {
        // It may refuse before it has read all.
        let _ = child.stdin.take().unwrap().write_all(&input);
        child.wait_with_output().unwrap()
    });
    let Output { status, stdout, stderr } = ended.await.unwrap();
    if status.success() { Ok(stdout) } else { Err(String::from_utf8(stderr).unwrap()) }
}

pub(crate) fn sqlite(dir: &TempDir, name: &str) -> String {
    format!("sqlite:{}/{name}", dir.path().display())
}

fn key(number: u32) -> String {
    format!("{number}\0'?é")
}

/// A group of one shard that no node has served. One state is long enough to end a page.
async fn fill(url: &str, name: &str) {
    let store = store::connect(url).await.unwrap();
    let mut commit = Commit::default();
    (commit.head.sequence, commit.head.clock, commit.version) = (77, 1_000, 3);
    for number in 0..ROWS {
        let body = format!("{name} {number}").repeat(if number % 1_000 == 0 { 100_000 } else { 1 });
        commit.states.insert(key(number), Some(body.into()));
        commit
            .receipts
            .insert(key(number).into(), Receipt { expires: 1_000 + u64::from(number), body: name.to_owned().into() });
        let position = Position { shard: 0, due: (number / 2).into(), id: key(number).into() };
        commit.sent.push(Message { position, key: key(number), failures: number, body: name.to_owned().into() });
    }
    store.commit(store.open(name, 1, 5).await.unwrap(), &[Arc::new(commit)]).await.unwrap();
}

/// All that a group holds, without the shards of its messages.
async fn contents(url: &str, name: &str) -> Option<(u32, Vec<Option<store::Bytes>>, Vec<Message>)> {
    let store = store::connect(url).await.unwrap();
    let (group, version) = store.find(name).await.unwrap()?;
    let lookups =
        Vec::from_iter((0..ROWS).flat_map(|number| [Lookup::State(key(number)), Lookup::Receipt(key(number).into())]));
    let mut all = Selection::default();
    all.limit = 2 * ROWS;
    let mut messages = store.messages(group, &all).await.unwrap().messages;
    for message in &mut messages {
        assert_eq!(
            std::mem::take(&mut message.position.shard),
            cluster_manager::internal::shards::shard_of(message.key.as_bytes(), group.shards)
        );
    }
    Some((version, bodies(&*store, group, &lookups).await.unwrap(), messages))
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_group_goes_from_store_to_store_whole_and_leaves_its_neighbours_alone() {
    skip_without!(POSTGRES);
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::new().await.unwrap());
    let urls = [sqlite(&dir, "a"), server.url() + "&schema=shop", sqlite(&dir, "b")];
    assert!(run(&urls[1], &["groups"], &[]).await.unwrap_err().contains("no node has used"));
    for (url, name) in [(&urls[0], "g"), (&urls[0], "other"), (&urls[1], "other")] {
        fill(url, name).await;
    }
    let (meant, other) = (contents(&urls[0], "g").await.unwrap(), contents(&urls[0], "other").await.unwrap());
    assert_eq!((meant.0, meant.1.iter().flatten().count(), meant.2.len()), (3, 2 * ROWS as usize, ROWS as usize));
    for (pair, shards) in urls.windows(2).zip(["128", "3"]) {
        let export = run(&pair[0], &["export", "--keep-open", "g", "-"], &[]).await.unwrap();
        run(&pair[1], &["import", "-", "--shards", shards], &export).await.unwrap();
        assert!(run(&pair[0], &["remove", "g"], &[]).await.unwrap_err().contains("2500 states"));
        run(&pair[0], &["remove", "g", "--yes"], &[]).await.unwrap();
        assert!(contents(&pair[0], "g").await.is_none() && contents(&pair[0], "other").await.unwrap() == other);
        assert!(contents(&pair[1], "g").await.unwrap() == meant);
    }
    assert_eq!(server.sql("SELECT count(*) FROM shop.durable_states").await.unwrap(), "2500");
    let db = rusqlite::Connection::open(dir.path().join("b")).unwrap();
    let select = "SELECT min(sequence), max(expires - clock), count(DISTINCT shard) FROM durable_receipts JOIN durable_shards USING (group_id, shard)";
    assert_eq!(db.query_row(select, [], |row| row.try_into()), Ok((77, ROWS - 1, 3)));
}

#[tokio::test]
async fn an_import_that_does_not_end_leaves_nothing_that_can_be_served() {
    let dir = tempfile::tempdir().unwrap();
    let states = async || {
        let db = rusqlite::Connection::open(dir.path().join("b")).unwrap();
        db.query_row(COUNT_STATES, [], |row| row.get(0)).unwrap()
    };
    break_imports(sqlite(&dir, "b"), states).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_import_into_postgres_that_does_not_end_leaves_nothing_either() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    break_imports(server.url(), async || server.sql(COUNT_STATES).await.unwrap().parse().unwrap()).await;
}

async fn break_imports(to: String, states: impl AsyncFn() -> u32) {
    let dir = tempfile::tempdir().unwrap();
    let from = sqlite(&dir, "a");
    fill(&from, "g").await;
    let export = run(&from, &["export", "--keep-open", "g", "-"], &[]).await.unwrap();
    let (cut, mut damaged) = (&export[..export.len() - 1], export.clone());
    damaged[export.len() - 100] ^= 1;
    for (input, words) in
        [(cut, "cut short"), (&damaged, "damaged"), (b"", "no export"), (&export.repeat(2), "after its end")]
    {
        assert!(run(&to, &["import", "-"], input).await.unwrap_err().contains(words), "{words}");
        assert!(contents(&to, "g").await.is_none());
    }
    assert_eq!(states().await, 0);

    // A pipe holds less than the messages take, so each of these has written the states when it waits for its last byte.
    let stalled = async || {
        let mut child = command(&to, &["import", "-"]).spawn().unwrap();
        child.stdin.as_mut().unwrap().write_all(cut).unwrap();
        assert_eq!(states().await, ROWS);
        child
    };
    let (mut killed, mut overtaken) = (stalled().await, stalled().await);
    killed.kill().and_then(|()| killed.wait()).unwrap();
    assert!(contents(&to, "g").await.is_none());
    run(&to, &["import", "-"], &export).await.unwrap();
    overtaken.stdin.take().unwrap().write_all(&export[cut.len()..]).unwrap();
    assert!(String::from_utf8(overtaken.wait_with_output().unwrap().stderr).unwrap().contains("another import"));
    assert!(run(&to, &["import", "-", "--shards=2"], &export).await.unwrap_err().contains("has a group \"g\" already"));
    assert!(states().await == ROWS && contents(&to, "g").await == contents(&from, "g").await);
}

#[tokio::test]
async fn a_served_group_stays_and_an_imported_one_keeps_its_timers_ids_and_erasures() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to, file) = (sqlite(&dir, "a"), sqlite(&dir, "b"), format!("{}/export", dir.path().display()));
    assert!(run(&from, &["groups"], &[]).await.is_err() && !dir.path().join("a").exists());
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    let node = Node::start(store::connect(&from).await.unwrap(), settings.clone()).await;
    let first = vec![append("a"), Step::Timer("t".into(), vec![append("never")], Duration::from_secs(3_600))];
    node.texts.ask_with_id("k", Some("id"), first.clone(), 30 * S).await.unwrap();
    let revision = node.texts.read("k", None, 30 * S).await.unwrap().revision;
    fill(&from, "idle").await;
    for args in [
        &["export", "--keep-open", "texts", &file][..],
        &["remove", "texts", "--yes", "--beside-others"],
        &["remove", "idle", "--yes"],
    ] {
        assert!(run(&from, args, &[]).await.unwrap_err().contains("\"texts\" is being served"), "{args:?}");
    }
    run(&from, &["remove", "idle", "--yes", "--beside-others"], &[]).await.unwrap();
    node.cluster.shutdown(10 * S).await;
    run(&from, &["export", "--keep-open", "texts", &file], &[]).await.unwrap();
    assert!(run(&from, &["export", "--keep-open", "texts", &file], &[]).await.unwrap_err().contains("exists"));
    run(&to, &["import", &file], &[]).await.unwrap();

    let node = Node::start(store::connect(&to).await.unwrap(), settings).await;
    assert_eq!(node.texts.ask_with_id("k", Some("id"), first.clone(), 30 * S).await.unwrap(), 1);
    let groups = async || String::from_utf8(run(&to, &["groups"], &[]).await.unwrap()).unwrap();
    assert!(
        groups().await.starts_with(&format!("texts: {SHARDS} shards, 1 states"))
            && groups().await.contains(" 1 messages")
    );
    node.ask("k", &[append("b"), Step::Cancel("t".into())]).await;
    assert!(
        node.texts.read("k", None, 30 * S).await.unwrap().revision > revision && groups().await.contains(" 0 messages")
    );
    node.ask("k", &[Step::Erase]).await;
    assert!(matches!(node.texts.ask_with_id("k", Some("id"), first, 30 * S).await, Err(DurableError::IdReused)));
}
