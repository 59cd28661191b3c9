//! The contract tests of [`Store`], which the built-in stores pass and users run on their own.
//!
//! Each case works in a group of its own, and each assertion names its rule.
//!
//! A shard's *head* has a fencing token, a sequence, and the clock by which receipts expire. A commit applies only if
//! it matches the first two. A *proof* is the heads that a read returns, which show how current its rows are. A new
//! case is a method of `Case` that `check_conformance` calls.

mod arbitration;
mod services;

use std::io;
use std::sync::Arc;

use futures_util::future::{try_join, try_join_all};

use super::{
    Bytes, Commit, Found, Group, Head, Lookup, Message, Now, Page, Position, Proven, Receipt, Scan, Scans, Store,
};
use crate::encoding::format::{KEY_LEN_MAX, VALUE_LEN_MAX};

/// A token that a store would round if it kept numbers as floats.
const TOKEN: u64 = (1 << 62) + 1;

/// The year 2020, in milliseconds.
const CLOCK_MIN_MS: u64 = 1_577_836_800_000;

/// Tests a store against the rules of [`Store`]. Give it an empty database that no node uses: it leaves groups there whose
/// names begin with `conformance`.
///
/// It cannot see whether commits outlast a crash, or whether a stopped process keeps a lock. It sees only one server, and
/// so not whether a message that is returned can still be lost.
///
/// # Errors
/// The store has returned one.
///
/// # Panics
/// The store breaks a rule, which the message names.
pub async fn check_conformance(store: &dyn Store) -> io::Result<()> {
    let clock = store.poll(&[], Now::at(CLOCK_MIN_MS)).await?.clock;
    assert!(clock.is_none_or(|clock| clock >= CLOCK_MIN_MS), "a store's clock counts milliseconds since 1970");
    let opened = try_join_all((1..=4).map(|shards| store.open("conformance '\"é", shards, shards.into()))).await?;
    assert!(opened.iter().all(|group| *group == opened[0]), "a group is created once, and stays as it is");
    // The cases use the same keys and ids, so groups that are not kept apart fail too.
    let proofs = Case::new(store, "proofs").await?;
    // The checks below also show that it has changed no head.
    store.probe_reads_and_commits(proofs.group).await?;
    proofs.proofs().await?;
    Case::new(store, "fences").await?.fences().await?;
    Case::new(store, "states").await?.states().await?;
    Case::new(store, "receipts").await?.receipts().await?;
    Case::new(store, "messages").await?.messages().await?;
    Case::new(store, "races").await?.races().await?;
    let by_key = Case::new(store, "by key").await?;
    Case::new(store, "polls").await?.polls(&by_key).await?;
    by_key.by_key().await?;
    Case::new(store, "floors").await?.floors().await?;
    Case::new(store, "bytes").await?.bytes().await?;
    Case::new(store, "proofs in races").await?.proofs_in_races().await?;
    services::check(store).await?;
    arbitration::check(store).await
}

/// A new group of three shards, which are fenced with [`TOKEN`].
struct Case<'a> {
    store: &'a dyn Store,
    group: Group,
}

fn commit(shard: u32, expected: u64) -> Commit {
    Commit { shard, expected, head: Head { token: TOKEN, sequence: expected + 1, clock: 10 }, ..Commit::default() }
}

fn message(shard: u32, due: u64, id: u8) -> Message {
    let position = Position { shard, due, id: vec![id].into() };
    Message { position, key: "k\0'é".into(), failures: id.into(), body: vec![0, id].into() }
}

fn start_of(shard: u32) -> Position {
    Position { shard, ..Position::default() }
}

fn scan(after: Position, limit: u32) -> Scan {
    Scan { after, limit, ..Scan::default() }
}

fn scans(scans: &[Scan], now: u64) -> Scans {
    Scans { scans: scans.to_vec(), now: Now::at(now), ..Scans::default() }
}

impl<'a> Case<'a> {
    async fn new(store: &'a dyn Store, name: &str) -> io::Result<Self> {
        let group = store.open(&format!("conformance: {name}"), 3, TOKEN).await?;
        assert_eq!((group.shards, group.origin), (3, TOKEN), "a new group is as it was asked for");
        for shard in 0..3 {
            assert_eq!(store.fence(group, shard, TOKEN).await?, Head::default(), "a new shard has the default head");
        }
        let case = Self { store, group };
        assert_eq!(case.state_and_receipt("2").await?, [None, None], "groups are kept apart");
        Ok(case)
    }

    async fn commit(&self, commits: &[&Commit]) -> io::Result<Vec<Head>> {
        let commits = Vec::from_iter(commits.iter().map(|commit| Arc::new(Commit::clone(commit))));
        self.store.commit(self.group, &commits).await
    }

    async fn bodies(&self, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        let found = self.store.read(self.group, &[], lookups, usize::MAX).await?;
        Ok(found.rows.into_iter().map(Found::into_body).collect())
    }

    async fn state_and_receipt(&self, name: &'static str) -> io::Result<Vec<Option<Bytes>>> {
        self.bodies(&[Lookup::State(name.into()), Lookup::Receipt(name.into())]).await
    }

    async fn due(&self, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        let wanted: Vec<_> = after.iter().map(|after| scan(after.clone(), limit)).collect();
        let pages = self.store.due(self.group, &scans(&wanted, now)).await?.rows;
        Ok(pages.into_iter().flat_map(|page| page.messages).collect())
    }

    async fn fences(&self) -> io::Result<()> {
        let fresh = Head { token: TOKEN, ..Head::default() };
        assert_eq!(self.store.fence(self.group, 0, 5).await?, fresh, "a fence returns the head from before");
        assert_eq!(self.store.fence(self.group, 0, TOKEN + 1).await?, fresh, "a token never falls");
        let [fenced, out_of_step, good] = [commit(0, 0), commit(1, 1), commit(2, 0)].map(|mut commit| {
            let name = commit.shard.to_string();
            commit.states.insert(name.clone(), Some("state".into()));
            commit.receipts.insert(name.into(), Receipt { expires: 1, body: "receipt".into() });
            commit.sent.push(message(0, 1, commit.shard as u8));
            commit
        });
        let heads = [Head { token: TOKEN + 1, ..fresh }, fresh, good.head];
        assert_eq!(self.commit(&[&fenced, &out_of_step, &good]).await?, heads, "each commit is judged by itself");
        assert_eq!(self.commit(&[&good]).await?, [good.head], "a repeated commit is skipped");
        let mut deletion = commit(0, 0);
        deletion.states.insert("2".into(), None);
        deletion.consumed.push(message(0, 1, 2).position);
        self.commit(&[&deletion]).await?;
        let rule = "a commit is applied or skipped as a whole";
        assert_eq!(self.state_and_receipt("0").await?, [None, None], "{rule}");
        assert_eq!(self.state_and_receipt("1").await?, [None, None], "{rule}");
        assert_eq!(self.state_and_receipt("2").await?, [Some("state".into()), Some("receipt".into())], "{rule}");
        assert_eq!(self.due(&[start_of(0)], 1, 9).await?, [message(0, 1, 2)], "{rule}");
        Ok(())
    }

    async fn states(&self) -> io::Result<()> {
        let longest = "x".repeat(KEY_LEN_MAX);
        let keys = ["a", "A", "a ", "a\0", "a\0b", "é", "e\u{301}", "1", "01", "NULL", "'); --\\%{,}", &longest];
        let lookups = keys.map(|key| Lookup::State(key.into()));
        let mut expected = keys.map(|key| Some(Bytes::from(key.to_owned())));
        let mut first = commit(0, 0);
        first.states.extend(keys.map(String::from).into_iter().zip(expected.clone()));
        self.commit(&[&first]).await?;
        assert_eq!(self.bodies(&lookups).await?, expected, "keys are compared byte by byte");
        expected[0] = None;
        expected[1] = Some((0..=255).cycle().take(VALUE_LEN_MAX + 64).collect());
        let mut second = commit(0, 1);
        second.states.extend([("a".into(), None), ("A".into(), expected[1].clone()), ("absent".into(), None)]);
        self.commit(&[&second]).await?;
        assert!(self.bodies(&lookups).await? == expected, "states are replaced and deleted");
        Ok(())
    }

    async fn receipts(&self) -> io::Result<()> {
        let mut commits = [commit(0, 0), commit(1, 0), commit(2, 0)];
        let rows = [(0, "a", 8), (0, "b", 9), (0, "c", 10), (1, "d", 9), (2, "e", 9)];
        for (shard, id, expires) in rows {
            commits[shard].receipts.insert(id.into(), Receipt { expires, body: id.into() });
        }
        self.commit(&commits.each_ref()).await?;
        for count in [2, 1, 0] {
            assert_eq!(self.store.expire(self.group, &[0, 1], 2).await?, count, "expiry keeps to its limit");
        }
        let left = self.bodies(&rows.map(|(_, id, _)| Lookup::Receipt(id.into()))).await?;
        let rule = "only receipts of the given shards go, once the clock has passed them";
        assert_eq!(left, [None, None, Some("c".into()), None, Some("e".into())], "{rule}");
        Ok(())
    }

    async fn messages(&self) -> io::Result<()> {
        let all = [message(1, 5, 9), message(1, 6, 1), message(1, 6, 200), message(1, 7, 2), message(2, 6, 3)];
        let some = |indexes: &[usize]| Vec::from_iter(indexes.iter().map(|index| all[*index].clone()));
        self.commit(&[&Commit { sent: some(&[4, 3, 2, 1, 0]), ..commit(0, 0) }]).await?;
        let starts = [0, 1, 2].map(start_of);
        assert_eq!(self.due(&starts, 6, 9).await?, some(&[0, 1, 2, 4]), "only what is due is returned");
        assert_eq!(self.due(&starts, 9, 2).await?, some(&[0, 1, 4]), "the limit is for each shard");
        let after = [all[1].position.clone()];
        assert_eq!(self.due(&after, 9, 9).await?, some(&[2, 3]), "reading goes on after a position");
        let consumed = vec![all[0].position.clone(), all[1].position.clone()];
        self.commit(&[&Commit { consumed, sent: vec![message(1, 8, 9)], ..commit(1, 0) }]).await?;
        let left = [all[2].clone(), all[3].clone(), message(1, 8, 9)];
        assert_eq!(self.due(&[start_of(1)], 9, 9).await?, left, "messages are consumed and postponed");
        Ok(())
    }

    async fn proofs(&self) -> io::Result<()> {
        let Self { store, group } = *self;
        let mut first = Commit { sent: vec![message(0, 5, 1), message(2, 6, 2), message(2, 7, 4)], ..commit(0, 0) };
        first.states.insert("k".into(), Some("state".into()));
        first.receipts.insert("k".into(), Receipt { expires: 99, body: "receipt".into() });
        self.commit(&[&first]).await?;
        store.fence(group, 2, TOKEN + 1).await?;
        let heads = vec![Head { token: TOKEN + 1, ..Head::default() }, first.head];
        let rule = "a read returns the heads that it names, in their order";

        let lookups = [Lookup::Receipt("k".into()), Lookup::State("absent".into()), Lookup::State("k".into())];
        let mut rows = vec![Found::Body("receipt".into()), Found::Nothing, Found::Body("state".into())];
        let read = store.read(group, &[2, 0], &lookups, 7).await?;
        assert_eq!(read, Proven::new(rows.clone(), heads.clone()), "{rule}");
        let limited = store.read(group, &[], &lookups, 6).await?.rows;
        rows[0] = if limited[0] == Found::Length(7) { Found::Length(7) } else { rows[0].clone() };
        assert_eq!(limited, rows, "only a body that is too long is left out");

        store.reconnect();
        let due = store.due(group, &scans(&[scan(start_of(2), 1), scan(start_of(0), 2)], 9)).await?;
        let pages = Vec::from_iter(due.rows.iter().map(|page| (&page.messages[..], page.stop.as_ref())));
        let expected = [(&first.sent[1..2], Some(&first.sent[1].position)), (&first.sent[..1], None)];
        assert_eq!(pages, expected, "each scan has a page, which says where it has stopped");
        assert_eq!(due.heads, heads, "{rule}");
        let none = store.due(group, &scans(&[2, 0].map(|shard| scan(start_of(shard), 9)), 4)).await?;
        assert_eq!(none.heads, heads, "{rule}, also if it finds nothing");
        Ok(())
    }

    async fn polls(&self, other: &Self) -> io::Result<()> {
        let sent = vec![message(0, 5, 1), message(0, 6, 2), message(1, 10, 1)];
        self.commit(&[&Commit { sent: sent.clone(), ..commit(0, 0) }]).await?;
        let own = |after| (self.group, after);
        let after = [(other.group, start_of(0)), own(sent[0].position.clone()), own(start_of(1))];
        let first = self.store.poll(&after, Now::at(9)).await?.first;
        let found = Some((sent[1].position.clone(), sent[1].key.clone()));
        assert_eq!(first, [None, found, None], "a poll finds the first message that is due after each position");
        Ok(())
    }

    async fn by_key(&self) -> io::Result<()> {
        // An id that begins with a 3 is that of a plain message.
        let rows = [(1, 1, "a"), (2, 1, "a"), (3, 1, "b"), (4, 1, "a"), (5, 1, "b"), (6, 1, "a"), (7, 3, "a")];
        let all = rows.map(|(due, id, key)| Message { key: key.into(), ..message(0, due, id) });
        self.commit(&[&Commit { sent: all.to_vec(), ..commit(0, 0) }]).await?;
        let behind = |index: usize| scan(all[index].position.clone(), 9);
        let wanted = [
            Scan { key: Some("a".into()), ..behind(0) },
            Scan { key: Some("b".into()), limit: 1, ..behind(0) },
            Scan { earlier_from: Some(2), ..behind(3) },
        ];
        if !self.store.due(self.group, &scans(&wanted[..1], 9)).await?.rows[0].is_by_key {
            return Ok(());
        }
        let query = Scans { now: Now { timers: 5, plain: 7 }, skipped: ["b".into()].into(), scans: wanted.into() };
        let page = |indexes: &[usize]| Page {
            messages: indexes.iter().map(|index| all[*index].clone()).collect(),
            is_by_key: true,
            ..Page::default()
        };
        let pages = self.store.due(self.group, &query).await?.rows;
        assert_eq!(pages[0], page(&[1, 3, 6]), "a scan finds its key's messages, each kind by its own clock");
        assert_eq!(pages[1], Page { stop: Some(all[2].position.clone()), ..page(&[2]) }, "it skips not its own key");
        let earlier = [("a".into(), vec![all[1].position.id.clone(), all[3].position.id.clone()])].into();
        assert_eq!(
            pages[2],
            Page { earlier, ..page(&[6]) },
            "a scan skips keys, and lists the others' earlier messages"
        );
        Ok(())
    }

    async fn floors(&self) -> io::Result<()> {
        let [late, first] = [message(0, 1, 1), message(0, 2, 1)];
        self.commit(&[&Commit { sent: vec![first.clone()], ..commit(0, 0) }]).await?;
        let of_key = Scan { key: Some(first.key.clone()), ..scan(start_of(0), 9) };
        let read = async |scan| self.store.due(self.group, &scans(&[scan], 9)).await.map(|mut it| it.rows.remove(0));
        let floor = read(Scan { renews_floor: true, ..of_key.clone() }).await?.floor;
        assert!(floor.is_none_or(|floor| floor.due <= first.position.due), "no message lies before a floor");
        self.commit(&[&Commit { sent: vec![late.clone()], ..commit(0, 1) }]).await?;
        assert_eq!(read(Scan { floor, ..of_key }).await?.messages, [late, first], "a floor hides no later commit");
        Ok(())
    }

    async fn bytes(&self) -> io::Result<()> {
        // Each body has two bytes.
        let all = [message(0, 1, 1), message(0, 2, 1), message(0, 3, 1), message(1, 1, 1)];
        self.commit(&[&Commit { sent: all.to_vec(), ..commit(0, 0) }]).await?;
        for (bytes_max, count) in [(1, 1), (2, 1), (3, 2), (6, 3)] {
            let wanted = [0, 1].map(|shard| Scan { bytes_max: Some(bytes_max), ..scan(start_of(shard), 9) });
            let pages = self.store.due(self.group, &scans(&wanted, 9)).await?.rows;
            assert_eq!(pages[0].messages, all[..count], "a page ends with the message that reaches its bytes");
            assert_eq!(pages[0].stop.as_ref(), Some(&all[count - 1].position), "a full page says where it has stopped");
            assert_eq!(pages[1].messages, all[3..], "each scan has its own bytes");
        }
        Ok(())
    }

    /// Each commit writes its sequence into a state, and replaces a message with one that is due then.
    async fn proofs_in_races(&self) -> io::Result<()> {
        let Self { store, group } = *self;
        let lookups = [Lookup::State("k".into())];
        let starts = scans(&[scan(start_of(0), 9)], 99);
        for expected in 0..30 {
            let mut next = Commit { sent: vec![message(0, expected + 1, 1)], ..commit(0, expected) };
            next.consumed.extend((expected > 0).then(|| message(0, expected, 1).position));
            next.states.insert("k".into(), Some(vec![expected as u8 + 1].into()));
            let reads = try_join(store.read(group, &[0], &lookups, 9), store.due(group, &starts));
            let ((state, due), _) = try_join(reads, self.commit(&[&next])).await?;
            let written = if let Found::Body(state) = &state.rows[0] { state[0].into() } else { 0 };
            let sent = due.rows[0].messages.first().map_or(0, |it| it.position.due);
            for (row, heads) in [(written, state.heads), (sent, due.heads)] {
                let head = *heads.first().expect("a read returns heads");
                assert!(head.sequence >= expected, "a head has each commit that was acknowledged before the read");
                assert!(row >= head.sequence, "rows are no older than their heads");
            }
        }
        Ok(())
    }

    async fn races(&self) -> io::Result<()> {
        let mut head = Head { token: TOKEN, ..Head::default() };
        let mut state = None;
        for _ in 0..30 {
            let rivals = [1, 2].map(|step| {
                let mut commit = Commit::after(0, head);
                commit.head.sequence += step;
                commit.states.insert("k".into(), Some(commit.head.sequence.to_string().into()));
                [Arc::new(commit)]
            });
            let commits = try_join_all(rivals.iter().map(|commit| self.store.commit(self.group, commit)));
            let (heads, found) = try_join(commits, self.store.fence(self.group, 0, head.token + 1)).await?;
            assert!(
                heads.concat().iter().all(|after| after.sequence == found.sequence),
                "at most one rival is applied"
            );
            if found.sequence > head.sequence {
                state = Some(found.sequence.to_string().into());
            }
            assert_eq!(self.state_and_receipt("k").await?[0], state, "no commit lands behind a fence");
            head = Head { token: head.token + 1, ..found };
        }
        Ok(())
    }
}
