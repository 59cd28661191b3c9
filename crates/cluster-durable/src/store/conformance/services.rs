//! What a store must do for lists, versions, messages between groups, named timers and erasures.
//!
//! A `Case` is a new group of three shards, whose origin is `TOKEN`. `commit(shard, expected)` applies only if the
//! shard has had `expected` commits, so a wrong number tests a commit that is skipped. `message(shard, due, id)` always
//! has the same key, and has failed `id` times. `case.due` takes the starts, the time and a limit.

use std::io;

use super::{Case, TOKEN, commit, message, start_of};
use crate::encoding::message_id::{named, timer_name};
use crate::store::{Bytes, Commit, Group, Lookup, Message, Receipt, Selection, Store};

pub(super) async fn check(store: &dyn Store) -> io::Result<()> {
    let one = Case::new(store, "services").await?;
    let other = Case::new(store, "other services").await?;
    lists(&one, &other).await?;
    versions(&Case::new(store, "versions").await?).await?;
    forwarding(&Case::new(store, "sender").await?, &Case::new(store, "receiver").await?).await?;
    withdrawals(&one, &other).await?;
    named_timers(&Case::new(store, "timers").await?, &Case::new(store, "other timers").await?).await?;
    selections(&Case::new(store, "selections").await?).await
}

async fn lists(case: &Case<'_>, other: &Case<'_>) -> io::Result<()> {
    let keys = ["%", "A", "a", "a\0", "a\0b", "a'", "b", "é"];
    let with = |keys: &[&str]| Commit {
        states: keys.iter().map(|key| ((*key).to_owned(), Some("state".into()))).collect(),
        ..commit(2, 0)
    };
    case.commit(&[&with(&keys)]).await?;
    other.commit(&[&with(&["a!", "z"])]).await?;
    let page = case.store.list(case.group, 2, "", 100).await?;
    assert_eq!(page.rows, keys, "a list has the keys of one group, in the order of their bytes");
    assert_eq!(page.heads, [commit(2, 0).head], "a list has the head of the shard that it names");
    assert_eq!(
        case.store.list(case.group, 0, "a\0", 3).await?.rows,
        keys[3..6],
        "a list begins at `from`, and has a limit"
    );
    Ok(())
}

async fn selections(case: &Case<'_>) -> io::Result<()> {
    let all = [message(2, 5, 0), message(1, 6, 1), Message { key: "l".into(), ..message(2, 6, 2) }, message(0, 7, 3)];
    case.commit(&[&Commit { sent: all.to_vec(), ..commit(0, 0) }]).await?;
    let any = || Selection { limit: 9, wants_count: true, ..Selection::default() };
    for (selection, indexes, count) in [
        (any(), &[0, 1, 2, 3][..], Some(4)),
        (Selection { key: Some(all[0].key.clone()), ..any() }, &[0, 1, 3], Some(3)),
        (Selection { id: Some(all[2].position.id.clone()), ..any() }, &[2], Some(1)),
        (Selection { shards: vec![0, 2], due_by: Some(6), ..any() }, &[0, 2], Some(2)),
        (Selection { only_failing: true, limit: 0, ..any() }, &[], Some(3)),
        (Selection { after: Some((6, all[1].position.id.clone())), limit: 1, ..any() }, &[2], Some(4)),
        (Selection { limit: 2, wants_count: false, ..any() }, &[0, 1], None),
        // Each body has two bytes.
        (Selection { bytes_max: Some(1), ..any() }, &[0], Some(4)),
        (Selection { bytes_max: Some(4), key: Some(all[0].key.clone()), ..any() }, &[0, 1], Some(3)),
    ] {
        let found = case.store.messages(case.group, &selection).await?;
        let meant = Vec::from_iter(indexes.iter().map(|index| all[*index].clone()));
        assert_eq!((found.messages, found.count), (meant, count), "a group's messages are listed as by {selection:?}");
    }
    Ok(())
}

async fn versions(case: &Case<'_>) -> io::Result<()> {
    for _twice in 0..2 {
        assert_eq!(case.store.find("conformance: none").await?, None, "`find` creates no group");
    }
    let find = || case.store.find("conformance: versions");
    assert_eq!(find().await?, Some((case.group, 1)), "a new group has version 1");
    assert!(case.store.expects_group("conformance: versions").await?, "a group that is found is expected");
    assert!(!case.store.has_withdrawn_group(case.group).await?, "a group that is found is not withdrawn");
    for (shard, expected, version) in [(0, 0, 3), (1, 0, 2), (2, 7, 4)] {
        case.commit(&[&Commit { version, ..commit(shard, expected) }]).await?;
    }
    assert_eq!(
        find().await?,
        Some((case.group, 3)),
        "a group has the highest version of the commits that have applied"
    );
    Ok(())
}

async fn forwarding(case: &Case<'_>, receiver: &Case<'_>) -> io::Result<()> {
    let to = |group, expected, id| Commit { forwarded: vec![(group, message(1, 5, id))], ..commit(0, expected) };
    for _repeat in 0..2 {
        case.commit(&[&to(receiver.group, 0, 1)]).await?;
    }
    case.commit(&[&to(receiver.group, 7, 2)]).await?;
    for stale in [Group { origin: TOKEN - 1, ..receiver.group }, Group { shards: 2, ..receiver.group }] {
        assert!(case.commit(&[&to(stale, 1, 3)]).await.is_err(), "a commit fails if a receiver is not as it says");
    }
    assert_eq!(case.commit(&[&commit(0, 1)]).await?, [commit(0, 1).head]);
    assert_eq!(receiver.due(&[start_of(1)], 9, 9).await?, [message(1, 5, 1)], "a message is forwarded with its commit");
    assert_eq!(case.due(&[start_of(1)], 9, 9).await?, [], "a forwarded message is not in its sender's group");
    Ok(())
}

fn for_key(key: &str, id: &'static [u8]) -> Message {
    let mut message = Message { key: key.into(), ..message(0, 1, 0) };
    message.position.id = id.into();
    message
}

fn remember(commit: &mut Commit, id: &'static str, key: &str) {
    commit.receipts.insert(id.into(), Receipt { expires: 99, body: "reply".into() });
    commit.receipt_keys.insert(id.into(), key.into());
}

/// A store may find named timers by the range of their ids, whose end has a carry if the name ends with 255.
async fn named_timers(case: &Case<'_>, other: &Case<'_>) -> io::Result<()> {
    let name = |end: [u8; 2]| [&timer_name("k", "t")[..15], &end].concat();
    let setting = |key: &str, end, turn| {
        let mut message = for_key(key, b"");
        message.position.id = named(&name(end), TOKEN, turn).into();
        message
    };
    let kept = [setting("k", [1, 254], 1), setting("l", [1, 255], 1), setting("k", [2, 0], 1)];
    let cancelled = [setting("k", [1, 255], 2), setting("k", [1, 255], 3)];
    let first = Commit { sent: [&kept[..], &cancelled].concat(), ..commit(0, 0) };
    case.commit(&[&first]).await?;
    other.commit(&[&first]).await?;
    case.commit(&[&Commit { cancelled: [("k".into(), name([1, 255]).into())].into(), ..commit(0, 1) }]).await?;
    assert_eq!(
        case.due(&[start_of(0)], 9, 9).await?,
        kept,
        "all settings of a key's timer are cancelled, and no others"
    );
    assert_eq!(other.due(&[start_of(0)], 9, 9).await?.len(), 5, "groups are kept apart");

    let mut bounded = Commit { cancelled: [("k".into(), name([1, 255]).into())].into(), ..commit(0, 1) };
    bounded.cancelled_from.insert(name([1, 255]).into(), cancelled[0].position.id.to_vec());
    other.commit(&[&bounded]).await?;
    assert_eq!(other.due(&[start_of(0)], 9, 9).await?, kept, "the settings at a bound and behind it are cancelled");
    Ok(())
}

async fn withdrawals(case: &Case<'_>, other: &Case<'_>) -> io::Result<()> {
    let mut first = commit(0, 0);
    first.sent = vec![for_key("k'", b"a1"), for_key("l", b"a2"), for_key("k'", b"b1"), for_key("k'\0", b"b2")];
    remember(&mut first, "1", "k'");
    remember(&mut first, "2", "k'\0");
    case.commit(&[&first]).await?;
    other.commit(&[&first]).await?;

    let mut cancel = Commit { sent: vec![for_key("k'", b"a3")], ..commit(0, 1) };
    cancel.cancelled.insert(("k'".into(), "a".into()));
    let mut erase = Commit { sent: vec![for_key("k'", b"c")], ..commit(0, 2) };
    erase.erased.insert("k'".into());
    remember(&mut erase, "3", "k'");
    let ids = async |case: &Case<'_>| {
        io::Result::Ok(Vec::from_iter(case.due(&[start_of(0)], 9, 9).await?.into_iter().map(|it| it.position.id)))
    };
    case.commit(&[&erase]).await?;
    assert_eq!(ids(case).await?.len(), 4, "a commit that is skipped erases nothing");
    case.commit(&[&cancel]).await?;
    assert_eq!(ids(case).await?, ["a2", "a3", "b1", "b2"], "a key's earlier messages with the prefix are cancelled");
    case.commit(&[&erase]).await?;
    assert_eq!(ids(case).await?, ["a2", "b2", "c"], "an erasure deletes the earlier messages of its key");

    let lookups = ["1", "2", "3"].map(|id| Lookup::Receipt(id.into()));
    let [empty, kept] = ["", "reply"].map(|body| Some(Bytes::from(body)));
    let bodies = case.bodies(&lookups).await?;
    assert_eq!(bodies, [empty, kept.clone(), kept.clone()], "an erasure empties the earlier receipts of its key");
    let untouched = (ids(other).await?.len(), other.bodies(&lookups[..1]).await?);
    assert_eq!(untouched, (4, vec![kept]), "groups are kept apart");
    Ok(())
}
