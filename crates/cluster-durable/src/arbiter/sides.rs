//! Chooses which servers go on when they cannot all reach each other: a greedy search for a maximal clique.
//!
//! A *row* is a process's entry in the store's membership table. A *server* is a process that was admitted to own
//! shards.
//!
//! Each server's row lists the processes that it cannot reach. The choice must depend on nothing but the rows, so that
//! every node, of any release, computes the same.

use super::description::Description;

/// Whether either process says that it cannot reach the other. A `life` is the id of one run of a process.
pub(super) fn are_apart(a: &Description, b: &Description) -> bool {
    a.unreached.contains(&b.life) || b.unreached.contains(&a.life)
}

/// Takes the servers from the oldest to the youngest, and returns whether each goes on. The server with the most broken
/// paths gives way first, and among equals the youngest.
pub(super) fn choose(servers: &[&Description]) -> Vec<bool> {
    let count = servers.len();
    let mut stays = vec![true; count];
    if servers.iter().all(|server| server.unreached.is_empty()) {
        return stays;
    }
    let apart_from = |a: usize| Vec::from_iter((0..count).filter(|b| a != *b && are_apart(servers[a], servers[*b])));
    let apart = Vec::from_iter((0..count).map(apart_from));
    let mut broken = Vec::from_iter(apart.iter().map(Vec::len));
    while let Some(worst) = (0..count).filter(|it| stays[*it] && broken[*it] > 0).max_by_key(|it| broken[*it]) {
        stays[worst] = false;
        apart[worst].iter().for_each(|other| broken[*other] -= 1);
    }
    // A server is taken back if all the servers that it cannot reach have given way after it.
    for server in 0..count {
        stays[server] = apart[server].iter().all(|other| !stays[*other]);
    }
    stays
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The servers that go on. Of each pair in `cuts`, only the first lists the second as unreached.
    fn chosen(count: u64, cuts: &[(u64, u64)]) -> Vec<u64> {
        let unreached = |life| cuts.iter().filter(|(from, _)| *from == life).map(|(_, to)| *to).collect();
        let all = Vec::from_iter((0..count).map(|life| Description {
            life,
            unreached: unreached(life),
            ..Description::default()
        }));
        (0..).zip(choose(&Vec::from_iter(&all))).filter(|(_, stays)| *stays).map(|(life, _)| life).collect()
    }

    #[test]
    fn the_larger_side_goes_on_and_of_equal_ones_that_without_the_youngest() {
        assert_eq!(chosen(3, &[(0, 1), (0, 2)]), [1, 2]);
        assert_eq!(chosen(4, &[(0, 1), (0, 2), (3, 1), (3, 2)]), [1, 2]);
        assert_eq!(chosen(3, &[(2, 1)]), [0, 1]);
        assert_eq!(chosen(3, &[(0, 1), (0, 2), (1, 2)]), [0]);
    }

    #[test]
    fn in_every_cluster_of_five_the_chosen_reach_each_other_and_no_other_could_join_them() {
        let pairs = Vec::from_iter((0..5).flat_map(|a| (0..a).map(move |b| (a, b))));
        for set in 0..1 << pairs.len() {
            let cuts = Vec::from_iter((0..pairs.len()).filter(|it| set >> it & 1 == 1).map(|it| pairs[it]));
            let stay = chosen(5, &cuts);
            let is_cut_off = |a| stay.iter().any(|b| cuts.contains(&(a, *b)) || cuts.contains(&(*b, a)));
            assert!((0..5).all(|server| stay.contains(&server) != is_cut_off(server)), "{cuts:?}: {stay:?}");
        }
    }
}
