//! Chooses which servers go on when they cannot all reach each other: a greedy search for a maximal clique.
//!
//! A *row* is a process's entry in the store's membership table. A *server* is a process that was admitted to own
//! shards.
//!
//! Each server's row lists the processes that it cannot reach. The choice must depend on nothing but the rows, so that
//! every node, of any release, computes the same. So a new rule may apply only if all rows say that they know it.

use std::time::Duration;

use tokio::time::Instant;

use super::description::Description;
use super::timing::Timing;

/// For how long a server has been on the losing side, less the time for which it has not. A bad path has good moments,
/// which must not restart the wait.
#[derive(Default)]
pub(super) struct LosingTime {
    balance: Duration,
    /// The time of the last choice, and whether the server lost it.
    last: Option<(Instant, bool)>,
}

impl LosingTime {
    /// Returns whether the server must now give way.
    pub(super) fn handle_choice(&mut self, now: Instant, is_losing: bool, timing: Timing) -> bool {
        let Some((then, was_losing)) = self.last.replace((now, is_losing)) else { return false };
        let passed = now - then;
        // After a longer gap, as in an outage of the store, the others need time to correct their rows.
        let is_continuous = passed <= timing.call_timeout().max(timing.late());
        let has_lost_throughout = was_losing && is_losing && is_continuous;
        self.balance = if has_lost_throughout { self.balance + passed } else { self.balance.saturating_sub(passed) };
        self.balance >= timing.budget
    }
}

/// Whether either process says that it cannot reach the other. A `life` is the id of one run of a process.
pub(super) fn are_apart(a: &Description, b: &Description) -> bool {
    a.unreached.contains(&b.life) || b.unreached.contains(&a.life)
}

/// Takes the servers from the oldest to the youngest, and returns whether each goes on. The server with the most broken
/// paths gives way first, and among equals the youngest that is not the last server of a group.
pub(super) fn choose(servers: &[&Description]) -> Vec<bool> {
    let count = servers.len();
    let mut stays = vec![true; count];
    if servers.iter().all(|server| server.unreached.is_empty()) {
        return stays;
    }
    let apart_from = |a: usize| Vec::from_iter((0..count).filter(|b| a != *b && are_apart(servers[a], servers[*b])));
    let apart = Vec::from_iter((0..count).map(apart_from));
    let mut broken = Vec::from_iter(apart.iter().map(Vec::len));
    let is_last = |server: usize, stays: &[bool]| {
        let others = (0..count).filter(|other| *other != server && stays[*other]);
        let has_other_server = |group| others.clone().any(|other| servers[other].groups.contains(group));
        !servers[server].groups.iter().all(has_other_server)
    };
    while let Some(worst) =
        (0..count).filter(|it| stays[*it] && broken[*it] > 0).max_by_key(|it| (broken[*it], !is_last(*it, &stays)))
    {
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
    fn a_server_that_loses_at_every_heartbeat_gives_way_after_the_budget_however_long_that_is() {
        for seconds in [6, 120, 86_400] {
            let timing = Timing { budget: Duration::from_secs(seconds) };
            let (start, mut losing) = (Instant::now(), LosingTime::default());
            let last = (0..100).find(|beat| losing.handle_choice(start + *beat * timing.interval(), true, timing));
            assert_eq!(last, Some(12), "with a budget of {seconds} s");
        }
    }

    #[test]
    fn the_last_server_of_a_group_is_spared() {
        let server = |life, group| Description { life, groups: [group].into(), ..Description::default() };
        let all = [server(0, 7), server(1, 7), Description { unreached: [1].into(), ..server(2, 8) }];
        assert_eq!(choose(&all.each_ref()), [true, false, true]);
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
