//! Which shard a key belongs to, and which member should ask for each shard: weighted rendezvous hashing with bounded
//! loads. A shard goes to the member with the best score that still has room.

use std::collections::BTreeMap;

pub(crate) use cluster_manager::internal::shards::{hash, shard_of};
use cluster_manager::types::Seed;

/// The version of both functions. Stores hold data by shard, so [`shard_of`] can never change within a version.
pub(crate) const VERSION: u32 = 1;

struct Bidder {
    index: usize,
    seed: Seed,
    room: u64,
}

/// For each shard, an index into `members`, which are names with weights above 0. Empty if there are none.
pub(crate) fn assign(group: &str, count: u32, members: &[(&str, u32)]) -> Vec<usize> {
    let total: u64 = members.iter().map(|(_, weight)| u64::from(*weight)).sum();
    // Among equal weights the highest draw wins, which spares a logarithm for each pair.
    let mut by_weight = BTreeMap::<u32, Vec<Bidder>>::new();
    for (index, (name, weight)) in members.iter().enumerate() {
        let share = u64::from(count) * u64::from(*weight);
        let room = (share * 5 / (total * 4)).max(share.div_ceil(total));
        let seed = Seed::new(hash(group.as_bytes())).derive(name, 0);
        by_weight.entry(*weight).or_default().push(Bidder { index, seed, room });
    }
    let place = |shard: u64| {
        let bids = by_weight.iter_mut().filter_map(|(weight, bidders)| {
            let best =
                bidders.iter_mut().filter(|bidder| bidder.room > 0).max_by_key(|bidder| bidder.seed.draw(shard))?;
            Some((best.seed.fraction(shard).ln() / f64::from(*weight), best))
        });
        let (_, winner) = bids.max_by(|(a, _), (b, _)| a.total_cmp(b))?;
        winner.room -= 1;
        Some(winner.index)
    };
    (0..u64::from(count)).map_while(place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn among(group: &str, count: u32, weights: &[u32]) -> Vec<usize> {
        let names = Vec::from_iter((0..weights.len()).map(|n| format!("node-{n}")));
        assign(group, count, &Vec::from_iter(names.iter().map(String::as_str).zip(weights.iter().copied())))
    }

    fn load(assigned: &[usize], member: usize) -> usize {
        assigned.iter().filter(|owner| **owner == member).count()
    }

    #[test]
    #[expect(clippy::print_stdout, reason = "the figure in docs/dev/benchmarks.md")]
    fn no_member_has_over_a_quarter_more_than_its_share_and_a_join_moves_little() {
        let mut moved = 0;
        for group in (0..100).map(|n| format!("group {n}")) {
            let before = among(&group, 256, &[1; 20]);
            assert!(before.len() == 256 && (0..20).all(|member| load(&before, member) <= 16));
            moved += before.iter().zip(among(&group, 256, &[1; 21])).filter(|(old, new)| *old != new).count();
        }
        let shares = moved as f64 / 100.0 / (256.0 / 21.0);
        println!("a join moves {shares:.2} times the newcomer's share");
        assert!(shares <= 2.0);
    }

    #[test]
    fn shares_follow_weights() {
        let assigned = among("g", 6_000, &[1, 2, 3]);
        assert!((0..3).all(|member| load(&assigned, member).abs_diff(1_000 * (member + 1)) < 150));
    }

    #[test]
    fn every_shard_is_assigned_at_the_extremes() {
        assert_eq!(among("g", 1, &[1; 50]).len(), 1);
        assert_eq!(among("g", 65_536, &[u32::MAX, 1, u32::MAX]).len(), 65_536);
        assert_eq!(among("g", 8, &[]).len(), 0);
    }

    /// The values were computed from the definitions of the two hash functions, without this code.
    #[test]
    fn keys_keep_their_shards() {
        assert_eq!(["", "a", "user:42"].map(|key| shard_of(key.as_bytes(), 1_000)), [8, 583, 581]);
    }
}
