//! Writes, partitions, restarts, false verdicts, loss and a lying forwarder, in any order. Readers must only see states
//! that a writer had, never go back, and converge while the liar goes on lying.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cluster_gossip::internal::keys::{Cursor, Item, Message, Offer, Part};
use cluster_gossip::member_keys::{KeyBatch, MemberKeys};
use cluster_sites::internal::Bug;
use cluster_types::{Life, NodeId, Rng, Seed};
use proptest::prelude::*;

use super::net::{Net, Tamper};

const NODES: usize = 8;

/// The nodes are linked in a ring, so the others stay connected without this one.
const LIAR: usize = 7;

type State = BTreeMap<String, Bytes>;

/// A kind of act, two nodes, and bits that choose the details.
type Act = (u64, usize, usize, u64);
const KINDS: u64 = 12;

struct Run {
    net: Net,
    /// To how many nodes on either side each is linked. With one, no second path hides a mistake.
    reach: usize,
    /// Every state of each life, by version, from a plain map that the test keeps.
    truth: BTreeMap<(NodeId, Life), Vec<State>>,
    /// The last version that a reader's life was shown of a writer's life.
    latest: BTreeMap<(usize, Life, NodeId, Life), u64>,
    /// A watch on node 0 that is read now and then, and what its changes add up to.
    watch: (Cursor, BTreeMap<NodeId, State>),
}

fn state_of(keys: &MemberKeys, prefix: &str) -> State {
    keys.scan(prefix).map(|(key, value)| (key.to_owned(), value.clone())).collect()
}

fn ring(reach: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..NODES).flat_map(move |a| (1..=reach).map(move |step| (a, (a + step) % NODES)))
}

/// Forges values, halves batches, replays old versions, holds back new ones, and offers what does not exist.
fn liar(mut draws: Rng) -> Tamper {
    let mut old: BTreeMap<NodeId, Part> = BTreeMap::new();
    Box::new(move |from, bytes| {
        if from != LIAR {
            return bytes;
        }
        let Message { number, items } = Message::decode(&bytes).unwrap();
        let lie = |item| match item {
            Item::Have(node, offer) if draws.below(3) == 0 => {
                vec![Item::Have(node, Offer { version: offer.version + draws.below(2) * 1_000, hops: 0, ..offer })]
            }
            Item::Part(node, mut part) if node.as_str() != "n7" => {
                if part.base == 0 && old.get(&node).is_none_or(|old| old.offer.life != part.offer.life) {
                    old.insert(node.clone(), part.clone());
                }
                match draws.below(6) {
                    0 => part.edits.iter_mut().for_each(|edit| edit.1 = Some("forged".into())),
                    1 => part.edits.truncate(part.edits.len() / 2),
                    2 => part = old.get(&node).cloned().unwrap_or(part),
                    3 => return Vec::new(),
                    _ => {}
                }
                vec![Item::Part(node, part)]
            }
            other => vec![other],
        };
        Message { number, items: items.into_iter().flat_map(lie).collect() }.encode()
    })
}

impl Run {
    fn write(&mut self, i: usize, bits: u64, len: usize) {
        let states = self.truth.entry((self.net.names[i].clone(), self.net.nodes[i].life)).or_default();
        let (mut state, mut batch) = (states.last().cloned().unwrap_or_default(), KeyBatch::new());
        // Few keys and values, so that they come and go and change back.
        for k in 0..6 {
            let key = format!("{}/{k}", ["a", "b"][k % 2]);
            batch = match bits >> (2 * k) & 3 {
                0 => batch,
                1 => state.remove(&key).into_iter().fold(batch, |batch, _| batch.remove(&key)),
                value => {
                    state.insert(key.clone(), vec![value as u8; len].into());
                    batch.set(&key, &state[&key])
                }
            };
        }
        if state != states.last().cloned().unwrap_or_default() {
            states.push(state);
        }
        self.net.write(i, batch);
    }

    fn act(&mut self, (kind, a, b, bits): Act) {
        let is_apart = |i: usize, j: usize| (bits >> i ^ bits >> j) & 1 == 1;
        match kind {
            0..=3 => self.write(a, bits, 3),
            // Takes several messages.
            4 => self.write(a, bits, if bits % 4 == 0 { 50_000 } else { 100 }),
            5 => {
                ring(self.reach).filter(|(i, j)| is_apart(*i, *j)).for_each(|(i, j)| self.net.link(i, j, false));
                let pairs = (0..NODES).flat_map(|i| (0..NODES).map(move |j| (i, j)));
                pairs.filter(|(i, j)| a < 4 && is_apart(*i, *j)).for_each(|(i, j)| self.net.tell(i, j, false));
            }
            6 => self.heal(),
            7 => {
                ring(self.reach).filter(|(i, j)| *i == a || *j == a).for_each(|(i, j)| self.net.link(i, j, false));
                self.net.nodes[a] = self.net.process(a, Life::from_raw(self.net.nodes[a].life.get() + 1));
                ring(self.reach).filter(|(i, j)| *i == a || *j == a).for_each(|(i, j)| self.net.link(i, j, true));
                // Some learn of it only later.
                (0..NODES).for_each(|i| self.net.tell(a, i, true));
                (0..NODES).filter(|i| bits >> i & 1 == 1).for_each(|i| self.net.tell(i, a, true));
                if a == 0 {
                    self.watch = (Cursor::new("a/"), BTreeMap::new());
                }
            }
            8 => {
                self.net.tell(a, b, false);
                self.net.tell(a, b, bits % 4 > 0);
            }
            9 => self.net.loss = (bits % 3) as f64 / 5.0,
            // A link is replaced, and only one side sees it go down.
            10 if self.net.links.contains(&(a, b)) => {
                self.net.nodes[a].replica.handle_link_down(self.net.now, &self.net.names[b]);
                self.net.link(a, b, true);
            }
            _ => self.net.run_for(Duration::from_millis(bits % 3_000)),
        }
    }

    fn heal(&mut self) {
        ring(self.reach).for_each(|(i, j)| self.net.link(i, j, true));
        (0..NODES).for_each(|i| (0..NODES).for_each(|j| self.net.tell(i, j, true)));
    }

    fn judge_what_was_shown(&mut self) -> Result<(), String> {
        for (reader, writer, keys) in std::mem::take(&mut self.net.shown) {
            let Some(keys) = keys else { continue };
            let states = self.truth.get(&(writer.clone(), keys.life()));
            if states.and_then(|states| states.get(keys.version() as usize - 1)) != Some(&state_of(&keys, "")) {
                return Err(format!("never written: n{reader} holds {keys:?} of {writer}"));
            }
            let pair = (reader, self.net.nodes[reader].life, writer.clone(), keys.life());
            if let Some(before) = self.latest.insert(pair, keys.version()).filter(|before| *before > keys.version()) {
                return Err(format!("went back: n{reader} holds {keys:?} of {writer} after version {before}"));
            }
        }
        Ok(())
    }

    fn judge_the_watch(&mut self) -> Result<(), String> {
        let ((cursor, sum), table) = (&mut self.watch, &self.net.nodes[0].table);
        cursor.look(table);
        while let Some(change) = cursor.poll_change() {
            let state = sum.entry(change.node).or_default();
            if change.removed.iter().any(|key| state.remove(key).is_none()) {
                return Err("watch: a key that it never had is removed".into());
            }
            state.extend(change.set);
        }
        sum.retain(|_, state| !state.is_empty());
        let held = table.iter().map(|(node, keys)| (node.clone(), state_of(keys, "a/")));
        let held: BTreeMap<_, _> = held.filter(|(_, state)| !state.is_empty()).collect();
        if *sum == held { Ok(()) } else { Err("watch: its changes do not add up to the table".into()) }
    }

    fn judge_the_end(&self) -> Result<(), String> {
        for (reader, writer) in (0..NODES).flat_map(|i| (0..NODES).map(move |j| (i, j))).filter(|(i, j)| i != j) {
            let (name, life) = (&self.net.names[writer], self.net.nodes[writer].life);
            let written = self.truth.get(&(name.clone(), life)).and_then(|states| states.last());
            let held = self.net.nodes[reader].table.get(name.as_str());
            if held.is_some_and(|held| held.life() != life) {
                return Err(format!("outlived: n{reader} holds {held:?} of {name}"));
            }
            if held.map(|held| state_of(held, "")).as_ref() != written {
                return Err(format!("diverged: n{reader} holds {held:?} of {name}"));
            }
        }
        Ok(())
    }
}

fn play(seed: u64, acts: &[Act]) -> Result<(), String> {
    let (truth, latest, watch) = (BTreeMap::new(), BTreeMap::new(), (Cursor::new("a/"), BTreeMap::new()));
    let mut run = Run { net: Net::new(NODES, seed), reach: 1 + seed as usize % 3 % 2, truth, latest, watch };
    if !seed.is_multiple_of(4) {
        run.net.tamper = liar(Seed::new(seed).derive("liar", 0).stream());
    }
    run.heal();
    for act in acts {
        run.act(*act);
        run.net.run_for(Duration::from_millis(act.3 % 7));
        run.judge_what_was_shown()?;
        if act.3 % 5 == 0 {
            run.judge_the_watch()?;
        }
    }
    run.net.loss = 0.0;
    run.heal();
    run.net.run_for(Duration::from_secs(60));
    run.judge_what_was_shown()?;
    run.judge_the_watch()?;
    run.judge_the_end()
}

/// Each seed leaves out some kinds of fault, so that the others go deep.
fn swarm(seed: u64) -> Vec<Act> {
    let mut draws = Seed::new(seed).derive("acts", 0).stream();
    let kinds: Vec<u64> = (0..KINDS).filter(|kind| *kind < 3 || draws.below(3) > 0).collect();
    let act = |_| {
        let [kind, a, b] = [kinds.len(), NODES, NODES].map(|bound| draws.below(bound as u64) as usize);
        (kinds[kind], a, b, draws.next_u64())
    };
    (0..80).map(act).collect()
}

/// `KEYS_SEEDS` sets the number of seeds.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn readers_converge_on_whole_batches_and_never_go_back_in_a_swarm() {
    for seed in 0..std::env::var("KEYS_SEEDS").map_or(24, |seeds| seeds.parse().expect("a number")) {
        assert_eq!(play(seed, &swarm(seed)), Ok(()), "seed {seed}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn readers_converge_after_any_acts(seed: u64, acts in prop::collection::vec((0..KINDS, 0..NODES, 0..NODES, any::<u64>()), 0..40)) {
        prop_assert_eq!(play(seed, &acts), Ok(()));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn each_planted_bug_of_keys_is_found() {
    for &bug in Bug::KEYS {
        let _planted = bug.plant();
        let symptom = match bug {
            Bug::BelievesForwarders => "never written",
            Bug::AcceptsOlder | Bug::ForgetsFloor => "went back",
            Bug::KeepsTheDead => "outlived",
            _ => "diverged",
        };
        let finds = |seed| play(seed, &swarm(seed)).err();
        assert!((0..100).filter_map(finds).any(|finding| finding.starts_with(symptom)), "{bug:?}");
    }
}
