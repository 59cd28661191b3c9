//! Seeded sequences of an operator's acts on two stores, most of which no runbook has in that order.
//!
//! Each write goes to a new key, so the keys in the tables show which copy has what. After each act:
//!
//! - No key can be served from both stores, unless a restore has copied it.
//! - Each acknowledged key is in some store, unless the act was told to delete it.
//! - If the act has advised `prune`, following that advice would lose no such key.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_durable::store::{self, Commit, Group, Store};
use cluster_manager::types::{Rng, Seed};
use outside_tools::{sized, skip_without};
use rusqlite::{Connection, OpenFlags};

use super::command;
use super::rig::{KINDS, Kind, Paused, Replica, Stores};
use crate::fleet::{SHARDS, append};

const ACTS: usize = 24;

type Keys = BTreeSet<String>;

/// Where an act has a flag, that says whether it names the other store with `--to`.
#[derive(Debug, Clone, Copy)]
enum Act {
    Backup,
    Restore,
    Move(bool),
    Undo(bool),
    /// `undo-move --target-is-lost`, if the operator can make its promise.
    GiveUpTarget,
    Remove(&'static str),
    Prune(bool),
    /// A node starts, takes a request if it can, and stops.
    Serve,
    /// An owner is paused just before a commit, or the one that was paused goes on.
    PauseOrResume,
}

/// Each with its weight, and whether it is usually meant for the store that the last move has left.
const CHOICES: [(Act, u64, bool); 13] = [
    (Act::Backup, 2, true),
    (Act::Restore, 2, false),
    (Act::Move(true), 8, true),
    (Act::Move(false), 2, false),
    (Act::Undo(true), 3, true),
    (Act::Undo(false), 1, false),
    (Act::GiveUpTarget, 2, true),
    (Act::Remove("texts"), 2, false),
    (Act::Remove("copies"), 2, false),
    (Act::Prune(true), 2, true),
    (Act::Prune(false), 1, false),
    (Act::Serve, 3, false),
    (Act::PauseOrResume, 3, true),
];

/// The keys of the group `texts` in one store.
#[derive(Debug, Default)]
struct Holdings {
    open: Keys,
    /// In rows that a move has taken out of service, and has not replaced within the store.
    kept: Keys,
}

impl Holdings {
    fn all(&self) -> Keys {
        &self.open | &self.kept
    }
}

struct Operator<'a> {
    stores: &'a Stores,
    draws: Rng,
    is_planted: bool,
    urls: [String; 2],
    holdings: [Holdings; 2],
    /// The index of the store that the operator moves from.
    source: usize,
    /// The path of the last backup, and its keys.
    backup: (String, Keys),
    acknowledged: Keys,
    restored: Keys,
    paused: Option<(Arc<dyn Store>, Group, Arc<Commit>)>,
    history: Vec<String>,
}

/// Fails with the broken promise, and the acts that have led there.
async fn play(stores: &Stores, seed: u64, kinds: [Kind; 2], is_planted: bool) -> Result<(), String> {
    let first = Keys::from(["k".to_owned()]);
    let url = stores.filled(kinds[0]).await;
    let backup = stores.back_up(&url).await;
    let mut operator = Operator {
        stores,
        draws: Seed::new(seed).stream(),
        is_planted,
        urls: [url, stores.unused(kinds[1])],
        holdings: [Holdings { open: first.clone(), kept: Keys::new() }, Holdings::default()],
        source: 0,
        backup: (backup, first.clone()),
        acknowledged: first,
        restored: Keys::new(),
        paused: None,
        history: vec![format!("seed {seed} on {kinds:?}")],
    };
    operator.serve(0).await;
    operator.holdings[0] = holdings_of(stores, &operator.urls[0]).await;
    for _ in 0..ACTS {
        operator.step().await.map_err(|broken| format!("{broken}\n{}", operator.history.join("\n")))?;
    }
    Ok(())
}

impl Operator<'_> {
    fn draw(&mut self) -> (Act, usize) {
        let all = Vec::from_iter(CHOICES.iter().flat_map(|choice| (0..choice.1).map(move |_| choice)));
        let (act, _, is_for_source) = *all[self.draws.below(all.len() as u64) as usize];
        let is_usual = self.draws.below(4) > 0;
        (act, if is_for_source == is_usual { self.source } else { 1 - self.source })
    }

    async fn step(&mut self) -> Result<(), String> {
        let (act, side) = self.draw();
        self.history.push(format!("{act:?} at {side}"));
        let may_delete = match act {
            Act::Restore | Act::Remove("texts") => self.holdings[side].open.clone(),
            _ => Keys::new(),
        };
        let said = self.perform(act, side).await;
        for (holdings, url) in self.holdings.iter_mut().zip(&self.urls) {
            *holdings = holdings_of(self.stores, url).await;
        }
        let (here, there) = (&self.holdings[side], &self.holdings[1 - side]);
        if !(&here.open & &there.open).is_subset(&self.restored) {
            return Err(format!("both sides can be served: {:?}", self.holdings));
        }
        let lost = &self.acknowledged - &(&here.all() | &there.all());
        if !lost.is_subset(&may_delete) {
            return Err(format!("{lost:?} are lost"));
        }
        self.acknowledged = &self.acknowledged - &lost;
        let advises_prune = said.contains("run `prune`") || said.contains("`prune` the source");
        if advises_prune && !self.acknowledged.is_subset(&(&here.open | &there.all())) {
            return Err(format!("the advice is to prune the only copy: {:?}", self.holdings));
        }
        if here.all().is_empty() && !there.all().is_empty() {
            self.source = 1 - side;
        }
        Ok(())
    }

    /// Returns what the program has said, if the act runs it to its end.
    async fn perform(&mut self, act: Act, side: usize) -> String {
        let to = |is_given: bool| is_given.then(|| format!("--to={}", self.urls[1 - side]));
        let (words, last) = match act {
            Act::Backup => {
                ("backup", Some(format!("{}.backup", self.stores.unused(Kind::Sqlite).replace("sqlite:", ""))))
            }
            Act::Restore => {
                self.restored.extend(self.backup.1.clone());
                ("restore --replace", Some(self.backup.0.clone()))
            }
            Act::Move(true) => ("move", to(true)),
            Act::Move(false) => ("move", Some(format!("--shards=texts={}", 1 + self.draws.below(8)))),
            Act::Undo(is_given) => ("undo-move", to(is_given)),
            Act::GiveUpTarget if self.holdings[1 - side].all().is_empty() => ("undo-move --target-is-lost", None),
            Act::GiveUpTarget => return String::new(),
            Act::Remove(name) => ("remove --yes", Some(name.to_owned())),
            Act::Prune(is_given) => ("prune --yes", to(is_given)),
            Act::Serve => {
                self.serve(side).await;
                return String::new();
            }
            Act::PauseOrResume => {
                self.pause_or_resume(side).await;
                return String::new();
            }
        };
        let (has_succeeded, said) = self.run(side, &Vec::from_iter(words.split(' ').chain(last.as_deref()))).await;
        if let (Act::Backup, true, Some(path)) = (act, has_succeeded, last) {
            self.backup = (path, self.holdings[side].open.clone());
        }
        said
    }

    /// One command in three is killed after one of its first eight commits, if it gets that far.
    async fn run(&mut self, side: usize, args: &[&str]) -> (bool, String) {
        let mut command = command(&self.urls[side], args);
        if self.is_planted {
            command.env("PLANTED_TRUSTS_PHASE", "1");
        }
        let mut running = Paused::spawn("PLANTED_PAUSES", command);
        let commits = 1 + self.draws.below(24) as usize;
        if commits <= 8 && running.reaches(commits).await {
            running.kill().await;
            self.history.push(format!("  killed after {commits} commits"));
            return (false, String::new());
        }
        let (has_succeeded, said) = running.finish().await;
        assert!(!said.contains("panicked"), "{said}\n{}", self.history.join("\n"));
        self.history.push(format!("  {}", said.lines().last().unwrap_or_default()));
        (has_succeeded, said)
    }

    fn new_key(&self) -> String {
        format!("key {}", self.history.len())
    }

    async fn serve(&mut self, side: usize) {
        let url = &self.urls[side];
        let found = store::connect(url).await.unwrap().find("texts").await.unwrap();
        let replica = Replica::start(url, found.map_or(SHARDS, |(group, _)| group.shards)).await.unwrap();
        if !replica.waits_because("").await {
            replica.node.ask(&self.new_key(), &[append("x")]).await;
            self.acknowledged.insert(self.new_key());
        }
        replica.stop().await;
    }

    /// No command can see such an owner, since its heads and beats stand still.
    async fn pause_or_resume(&mut self, side: usize) {
        if let Some((store, group, commit)) = self.paused.take() {
            if store.commit(group, std::slice::from_ref(&commit)).await.is_ok_and(|heads| heads == [commit.head]) {
                self.acknowledged.extend(commit.states.keys().cloned());
            }
            return;
        }
        let store = store::connect(&self.urls[side]).await.unwrap();
        let Some((group, _)) = store.find("texts").await.unwrap() else { return };
        let mut commit = Commit::default();
        commit.head = store.fence(group, 0, 0).await.unwrap();
        commit.expected = commit.head.sequence;
        commit.head.sequence += 1;
        commit.states.insert(self.new_key(), Some("late".into()));
        self.paused = Some((store, group, Arc::new(commit)));
    }
}

/// Reads the tables with SQL, so that nothing depends on the program's own view of them.
async fn holdings_of(stores: &Stores, url: &str) -> Holdings {
    let select = |key: &str| {
        format!(
            "SELECT CASE WHEN shards > 0 THEN 'open ' ELSE 'kept ' END || {key}
            FROM durable_states JOIN durable_groups g ON g.id = group_id
            WHERE name LIKE '%texts' AND name NOT LIKE '_importing %' AND name NOT LIKE '_removed %'
                AND (name NOT LIKE '_retired %' OR replace(name, 'retired', 'published') NOT IN (SELECT name FROM durable_groups))"
        )
    };
    let rows = match url.strip_prefix("sqlite:") {
        Some(path) if !std::fs::exists(path).unwrap() => Vec::new(),
        Some(path) => {
            let db = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE).unwrap();
            let mut statement = db.prepare(&select("key")).unwrap();
            statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
        }
        None => {
            let schema = url.rsplit_once("schema=").unwrap().1;
            let select = format!("SET search_path = {schema}; {}", select("convert_from(key, 'UTF8')"));
            match stores.server.sql(&select).await {
                Err(error) if error.to_string().contains("\"durable_states\" does not exist") => Vec::new(),
                rows => rows.unwrap().lines().map(String::from).collect(),
            }
        }
    };
    let keys = |prefix| rows.iter().filter_map(|row: &String| row.strip_prefix(prefix)).map(String::from).collect();
    Holdings { open: keys("open "), kept: keys("kept ") }
}

/// The two lowest bits of a seed choose the kinds of the two stores.
async fn play_all(seeds: impl Iterator<Item = u64>) {
    let stores = Stores::new().await;
    for seed in seeds {
        let kinds = [seed % 2, seed / 2 % 2].map(|index| KINDS[index as usize]);
        play(&stores, seed, kinds, false).await.unwrap_or_else(|broken| panic!("{broken}"));
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_sequence_of_acts_on_two_sqlite_stores_loses_data_or_lets_both_sides_be_served() {
    skip_without!(POSTGRES);
    play_all((0..sized(4, 64)).step_by(4)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_sequence_of_acts_on_postgres_and_sqlite_loses_data_or_lets_both_sides_be_served() {
    skip_without!(POSTGRES);
    play_all((1..sized(4, 64)).step_by(4)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_sequence_of_acts_on_sqlite_and_postgres_loses_data_or_lets_both_sides_be_served() {
    skip_without!(POSTGRES);
    play_all((2..sized(4, 64)).step_by(4)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_sequence_of_acts_on_two_postgres_stores_loses_data_or_lets_both_sides_be_served() {
    skip_without!(POSTGRES);
    play_all((3..sized(4, 64)).step_by(4)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_sequences_find_a_move_that_trusts_its_phase() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    for seed in 0..64 {
        if let Err(broken) = play(&stores, seed, [Kind::Sqlite; 2], true).await {
            return assert!(broken.starts_with("the advice is to prune the only copy"), "{broken}");
        }
    }
    panic!("no seed has found it");
}
