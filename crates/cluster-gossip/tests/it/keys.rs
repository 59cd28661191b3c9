//! The core of member keys: limits, times to live, what travels, and its bytes.

mod net;
mod swarm;

use std::time::Duration;

use cluster_gossip::internal::keys::{Cursor, Item, KeyTable, Message, Offer, Part, Replica, Writer};
use cluster_gossip::member_keys::{KeyBatch, KeyError, Lack};
use cluster_types::{Instant, Life};
use proptest::prelude::*;

use net::{Hashes, Net, hash};

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

/// Members that all know each other. Each is linked to the next `reach` ones.
fn cluster(count: usize, reach: usize) -> Net {
    let mut net = Net::new(count, 1);
    for (a, b) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
        net.tell(a, b, true);
        if a < b && b - a <= reach {
            net.link(a, b, true);
        }
    }
    net.run_for(S);
    net
}

fn many(count: usize, len: usize) -> KeyBatch {
    (0..count).fold(KeyBatch::new(), |batch, i| batch.set(&format!("key/{i:04}"), vec![7; len]))
}

#[test]
fn a_batch_over_a_limit_changes_nothing() {
    let (mut writer, now) = (Writer::new(Life::from_raw(1)), Instant::START);
    let mut apply = |batch: KeyBatch| writer.apply(now, batch);
    assert_eq!(apply(many(1, 1).set("", "")), Err(KeyError::EmptyKey));
    assert!(matches!(apply(many(1, 1).set(&"é".repeat(129), "")), Err(KeyError::KeyTooLong { len: 258, .. })));
    assert_eq!(apply(many(1, 65_537)), Err(KeyError::ValueTooLong { key: "key/0000".into(), len: 65_537 }));
    assert_eq!(apply(many(64, 65_536 - 71)), Err(KeyError::Full { size: 4 * 1024 * 1024 + 64 }));
    assert_eq!(apply(KeyBatch::new().set(&"k".repeat(256), [0; 65_536])), Ok(()));
    assert_eq!(apply(many(64, 65_536 - 72).remove(&"k".repeat(256))), Ok(()));
    assert_eq!((writer.keys().version(), writer.keys().size()), (2, 4 * 1024 * 1024));
}

#[test]
fn a_time_to_live_is_renewed_in_silence_and_ends_as_a_removal() {
    let mut net = cluster(2, 1);
    let both = || KeyBatch::new().set_for("brief", "1", 10 * S).set_for("kept", "1", 10 * S);
    net.write(0, both().set_for("long", "1", Duration::MAX));
    net.run_for(9 * S);
    let sent = net.sent;
    net.write(0, both().set("kept", "1"));
    net.run_for(10 * S - MS);
    assert_eq!(net.sent, sent);
    net.run_for(5 * MS);
    let held = net.nodes[1].table.get("n0").unwrap();
    assert_eq!(Vec::from_iter(held.scan("").map(|(key, _)| key)), ["kept", "long"]);
}

#[test]
fn a_change_crosses_one_link_for_each_reader_and_nothing_is_sent_at_rest() {
    let mut net = cluster(12, 3);
    net.write(0, many(200, 100));
    net.run_for(30 * S);
    let before = net.sent;
    net.write(0, KeyBatch::new().set("key/0007", [8; 100]));
    net.run_for(20 * MS);
    assert!(net.all_know(0));
    // The value, its signature, and less than 50 bytes of names and numbers.
    assert!(net.sent.0 - before.0 == 11 && net.sent.1 - before.1 < 11 * (100 + 74 + 50), "{before:?} {:?}", net.sent);
    net.run_for(30 * S);
    let settled = net.sent;
    net.run_for(3_600 * S);
    assert_eq!(net.sent, settled);
}

#[test]
fn a_reader_that_loses_its_source_gets_the_next_change_without_delay() {
    for lost in [1, 2] {
        let mut net = cluster(4, 2);
        net.write(0, many(1, 1));
        net.run_for(30 * S);
        net.link(lost, 3, false);
        net.run_for(10 * MS);
        net.write(0, many(1, 2));
        net.run_for(20 * MS);
        assert!(net.all_know(0), "{lost}");
    }
}

#[test]
fn a_subscription_moves_to_a_shorter_path() {
    let mut net = cluster(20, 1);
    net.write(0, many(1, 1));
    net.run_for(S);
    net.link(1, 19, true);
    net.run_for(S);
    net.write(0, many(1, 2));
    // Two links of at most 1.5 ms each, where there were nineteen of at least 0.5 ms.
    net.run_for(3 * MS);
    assert_eq!(net.nodes[19].table.get("n0").map(|keys| keys.version()), Some(2));
}

#[test]
fn a_busy_writer_publishes_ten_versions_a_second_and_only_its_differences() {
    let mut net = cluster(2, 1);
    net.write(0, many(200, 100));
    net.run_for(S);
    let before = net.sent;
    for i in 0..2_000_u32 {
        net.write(0, KeyBatch::new().set("hot", i.to_le_bytes()));
        net.run_for(MS);
    }
    net.run_for(S);
    assert!(net.all_know(0));
    assert!((20..=23).contains(&(net.sent.0 - before.0)) && net.sent.1 - before.1 < 23 * 130, "{:?}", net.sent);
}

#[test]
fn small_keys_overtake_large_ones() {
    let mut net = cluster(4, 1);
    net.link(2, 3, false);
    net.write(0, many(20, 60_000));
    net.write(1, many(1, 1));
    net.run_for(S);
    net.shown.clear();
    net.link(2, 3, true);
    net.run_for(MS);
    assert!(!net.nodes[3].replica.is_caught_up());
    net.run_for(S);
    assert_eq!(Vec::from_iter(net.shown.iter().map(|(_, member, _)| member.as_str())), ["n1", "n0"]);
    assert!(net.nodes[3].replica.is_caught_up());
}

#[test]
fn keys_that_do_not_fit_are_named_and_arrive_when_there_is_room() {
    let mut net = cluster(3, 2);
    net.nodes[2].replica.set_size_max(net.now, 3_000);
    let lacking = |net: &Net| Vec::from_iter(net.nodes[2].replica.lacking().iter().map(|(n, l)| (n.to_string(), *l)));
    let mut cursor = Cursor::new("");
    for (writer, len, lacks) in [(0, 2_000, None), (1, 100, None), (1, 2_000, Some("n1")), (0, 100, None)] {
        net.write(writer, many(1, len));
        net.run_for(10 * S);
        assert_eq!(lacking(&net), Vec::from_iter(lacks.map(|name| (name.to_owned(), Lack::NoRoom))));
        assert!(net.nodes[2].replica.size() <= 3_000);
        cursor.look(&net.nodes[2].table);
        assert_eq!(cursor.poll_change().map(|change| change.departed), Some(lacks.is_some()));
    }
    assert!(net.all_know(0) && net.all_know(1));
}

#[test]
fn keys_that_only_a_forger_offers_are_named() {
    let mut net = cluster(3, 1);
    net.tamper =
        Box::new(|from, bytes| bytes.into_iter().map(|b| if from == 1 && b == b'k' { b'K' } else { b }).collect());
    net.write(0, many(1, 1));
    net.run_for(60 * S);
    assert!(net.nodes[2].table.get("n0").is_none());
    assert_eq!(net.nodes[2].replica.lacking().get("n0"), Some(&Lack::Unverified));
    assert!((1..10).contains(&net.nodes[2].replica.refused()), "it tries again, less and less often");
    net.tamper = Box::new(|_, bytes| bytes);
    net.run_for(60 * S);
    assert!(net.all_know(0) && net.nodes[2].replica.lacking().is_empty());
}

#[test]
fn a_slow_watcher_gets_the_last_keys_of_each_life_as_far_as_they_are_kept() {
    // At most 64 departures are kept, and 8 MiB.
    for (batch, lives, kept) in [(many(1, 1), 3, 3), (many(1, 1), 70, 64), (many(60, 60_000), 3, 2)] {
        let node = "a".parse().unwrap();
        let mut table = KeyTable::default();
        let mut cursor = Cursor::new("").with_last_keys(&table);
        for life in 0..lives {
            let mut writer = Writer::new(Life::from_raw(life));
            writer.apply(Instant::START, batch.clone()).unwrap();
            table.put(&node, Some(writer.keys().clone()));
        }
        table.put(&node, None);
        cursor.look(&table);
        let seen = std::iter::from_fn(|| cursor.poll_change()).map(|change| (change.life, change.departed));
        let expected = (lives - kept..lives).map(Life::from_raw).flat_map(|life| [(life, false), (life, true)]);
        assert_eq!(Vec::from_iter(seen), Vec::from_iter(expected));
    }
}

/// Written out from docs/dev/wire.md.
#[test]
fn messages_have_the_bytes_of_0_9_0_and_later_additions_are_skipped() {
    let (node, life) = (|| "a".parse().unwrap(), Life::from_raw(7));
    let offer = Offer { life, version: 3, size: 300, hops: 4 };
    let edits = vec![("k".into(), Some("v".into())), ("l".into(), None)];
    let part = Part { offer, base: 2, index: 0, edits, proof: None, certificate: "c".into() };
    let rows: [(Item, &[u8]); 8] = [
        (Item::Restart, &[0]),
        (Item::Have(node(), offer), &[1, 1, b'a', 7, 3, 0xac, 2, 4]),
        (Item::Complete, &[2]),
        (Item::Want(node(), life, 2), &[3, 1, b'a', 7, 2]),
        (Item::Stop(node()), &[4, 1, b'a']),
        (Item::Alert(node()), &[5, 1, b'a']),
        (Item::Relay(node()), &[7, 1, b'a']),
        (
            Item::Part(node(), part),
            &[6, 1, b'a', 7, 3, 0xac, 2, 4, 2, 0, 2, 1, b'k', 1, 1, b'v', 1, b'l', 0, 0, 1, b'c'],
        ),
    ];
    for (item, bytes) in rows {
        let message = Message { number: 9, items: vec![item] };
        assert_eq!(message.encode(), [&[9, bytes.len() as u8], bytes].concat());
        let later = [&[9, 2, 99, 1, bytes.len() as u8 + 1], bytes, &[42]].concat();
        assert_eq!(Message::decode(&later), Ok(message));
    }
}

#[test]
fn a_neighbours_keys_values_and_messages_are_refused_beyond_their_limits() {
    let is_read = |key_len: usize, value_len: usize, count: usize| {
        let offer = Offer { life: Life::from_raw(7), version: 1, size: 0, hops: 0 };
        let edits = vec![("k".repeat(key_len).into(), Some(vec![0; value_len].into())); count];
        let part = Part { offer, base: 0, index: 0, edits, proof: None, certificate: "".into() };
        Message::decode(&Message { number: 1, items: vec![Item::Part("a".parse().unwrap(), part)] }.encode()).is_ok()
    };
    assert!(is_read(256, 65_536, 7));
    assert_eq!([is_read(257, 1, 1), is_read(1, 65_537, 1), is_read(1, 65_536, 8)], [false; 3]);
}

proptest! {
    #[test]
    fn no_message_panics_or_plants_a_key(items in prop::collection::vec((0..8_u8, prop::collection::vec(0..4_u8, 0..24)), 0..6)) {
        let ([own, peer], life, now) = (["a", "b"].map(|name| name.parse().unwrap()), Life::from_raw(1), Instant::START);
        let mut replica = Replica::new("a".parse().unwrap(), Hashes::of(&own), hash);
        replica.handle_member(now, &peer, Some(life));
        replica.handle_link_up(now, &peer, life);
        for (number, (kind, rest)) in (1..).zip(items) {
            let bytes = [&[number, rest.len() as u8 + 4, kind, 1, b'b', 1], &rest[..]].concat();
            let refused = replica.refused();
            prop_assert!(replica.handle_message(now, &peer, &bytes).is_ok() || replica.refused() > refused);
        }
        prop_assert!(replica.poll_update().is_none());
    }
}
