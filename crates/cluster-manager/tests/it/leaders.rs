//! `Cluster::lead` on whole nodes, in virtual time.

mod holders;
mod operations;
mod shards;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::config::Readiness;
use cluster_manager::health::Health;
use cluster_manager::internal::engine::LeaseSetup;
use cluster_manager::{Cluster, ClusterConfig, LeadError, Profile, Roster, Term};
use cluster_testkit::internal::EngineWorldInternals;
use cluster_testkit::{EngineWorld, StackConfig, StackWorld, WorldConfig};

use crate::clocks::health;

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
const P: Duration = Duration::from_millis(6_300);

fn roster_words(health: &Health) -> String {
    let texts: Vec<&str> = health.roster_problems.iter().map(|problem| problem.text.as_str()).collect();
    texts.join("\n")
}

fn roster(nodes: impl IntoIterator<Item = usize>) -> Roster {
    Roster::new(nodes.into_iter().map(|i| cluster_testkit::internal::name_of(i).to_string())).unwrap()
}

/// Nodes that campaign for one name, and all terms that they have begun.
struct Office {
    world: StackWorld,
    terms: Arc<Mutex<Vec<(usize, Term)>>>,
}

impl Office {
    fn with(nodes: usize, configure: impl Fn(usize, &mut ClusterConfig) + Send + Sync + 'static) -> Self {
        let config = StackConfig { configure_one: Some(Arc::new(configure)), lifelines: true, ..Default::default() };
        let mut world = StackWorld::new(config, 1);
        world.start_cluster(nodes);
        Self { world, terms: Arc::default() }
    }

    /// All nodes are voters and candidates, and one leads.
    fn elected(nodes: usize, configure: impl Fn(usize, &mut ClusterConfig) + Send + Sync + 'static) -> (Self, usize) {
        let mut office = Self::with(nodes, configure);
        (0..nodes).for_each(|i| office.campaign(i, roster(0..nodes)));
        office.watch(20 * S);
        let leader = office.leader().expect("a leader");
        (office, leader)
    }

    /// Without a roster, the node holds the name as any member may.
    fn campaign(&mut self, i: usize, roster: impl Into<Option<Roster>>) {
        let roster = roster.into();
        let (cluster, terms) = (self.world.cluster(i).clone(), Arc::clone(&self.terms));
        self.world.spawn_on(i, async move {
            let job = |term: Term| {
                let mut terms = terms.lock().unwrap();
                assert!(terms.last().is_none_or(|(_, last)| last.token() < term.token()), "tokens rise");
                terms.push((i, term));
                std::future::pending::<()>()
            };
            let ended = match &roster {
                Some(roster) => cluster.lead("job", roster, job).await,
                None => cluster.hold("job", job).await,
            };
            let node = cluster.node().clone();
            let removed_by = cluster.roster().filter(|roster| !roster.contains(&node));
            assert_eq!(
                ended,
                Err(removed_by.map_or(LeadError::Stopped, |roster| LeadError::NotAVoter { node, roster }))
            );
        });
    }

    /// Asks a node, on the world's clock.
    fn ask<T>(&mut self, i: usize, question: impl FnOnce(&Cluster) -> T) -> T {
        let cluster = self.world.cluster(i).clone();
        self.world.block_on(async move { question(&cluster) })
    }

    fn leader(&mut self) -> Option<usize> {
        let terms = self.terms.lock().unwrap().clone();
        let valid = async { Vec::from_iter(terms.iter().filter(|(_, term)| term.is_valid()).map(|(i, _)| *i)) };
        let leaders = self.world.block_on(valid);
        assert!(leaders.len() <= 1, "{leaders:?} lead");
        leaders.first().copied()
    }

    fn watch(&mut self, span: Duration) {
        for _ in 0..span.as_millis() / 50 {
            self.world.run_for(50 * MS);
            self.leader();
        }
    }

    /// How long it takes until a node other than `former` leads.
    fn hand_over(&mut self, former: usize) -> Duration {
        let began = self.world.now();
        while self.leader().is_none_or(|leader| leader == former) {
            assert!(self.world.now().since(began) < 30 * S, "no successor");
            self.world.run_for(5 * MS);
        }
        self.world.now().since(began)
    }

    fn terms(&self) -> usize {
        self.terms.lock().unwrap().len()
    }

    fn problems(&mut self, i: usize) -> String {
        roster_words(&health(&mut self.world, i))
    }
}

fn but(node: usize, of: usize) -> Vec<usize> {
    (0..of).filter(|other| *other != node).collect()
}

#[test]
fn a_leader_stays_while_the_others_restart_and_every_voter_knows_it() {
    let (mut office, leader) = Office::elected(3, |_, _| {});
    for other in but(leader, 3) {
        office.world.crash(other);
        office.world.start(other, &[leader]);
        office.campaign(other, roster(0..3));
        office.watch(10 * S);
    }
    assert_eq!((office.leader(), office.terms()), (Some(leader), 1));
    let token = office.ask(leader, |cluster| cluster.term_of("job").unwrap().token());
    for i in 0..3 {
        let known = office.ask(i, |cluster| cluster.leader_of("job")).unwrap();
        assert_eq!((&known.node, known.token), (office.world.name(leader), token));
        assert_eq!(office.problems(i), "");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_shutdown_hands_over_within_a_few_round_trips() {
    for nodes in [3, 5] {
        let (mut office, leader) = Office::elected(nodes, |_, _| {});
        office.world.leave(leader);
        let took = office.hand_over(leader);
        assert!(took <= 50 * MS, "{nodes} nodes: {took:?}");
    }
}

#[test]
fn a_job_that_waits_for_the_stop_keeps_the_name_until_it_has_ended() {
    let mut office = Office::with(3, |_, _| {});
    let cluster = office.world.cluster(0).clone();
    office.world.spawn_on(0, async move {
        let job = |term: Term| async move {
            term.stopping().await;
            tokio::time::sleep(S).await;
            term.is_valid()
        };
        assert_eq!(cluster.lead("job", &roster(0..3), job).await, Ok(true));
    });
    office.watch(10 * S);
    (1..3).for_each(|i| office.campaign(i, roster(0..3)));
    office.watch(2 * S);
    office.world.leave(0);
    let took = office.hand_over(0);
    assert!(S <= took && took <= S + 50 * MS, "{took:?}");
}

#[test]
fn a_leader_that_hangs_is_cut_off_or_is_killed_is_replaced_within_p_and_a_second() {
    type Fault = fn(&mut StackWorld, usize);
    let cut: Fault = |world, leader| world.partition(&[leader], &but(leader, 3));
    for fault in [StackWorld::pause, cut, StackWorld::crash] {
        let (mut office, leader) = Office::elected(3, |_, _| {});
        fault(&mut office.world, leader);
        let took = office.hand_over(leader);
        assert!(P - S < took && took <= P + S, "{took:?}");
    }
}

#[test]
fn voters_that_trust_the_kernel_replace_a_killed_leader_at_once() {
    let (mut office, leader) = Office::elected(3, |_, config| config.trust_kernel = true);
    office.world.crash(leader);
    let took = office.hand_over(leader);
    assert!(took <= 200 * MS, "{took:?}");
}

#[test]
fn a_leader_with_longer_timeouts_is_waited_for() {
    let wan = ClusterConfig::new(Profile::Wan).swim;
    let mut office =
        Office::with(3, move |i, config| config.swim = if i == 0 { wan.clone() } else { config.swim.clone() });
    office.campaign(0, roster(0..3));
    office.watch(20 * S);
    (1..3).for_each(|i| office.campaign(i, roster(0..3)));
    office.world.partition(&[0], &[1, 2]);
    assert!(office.hand_over(0) > 2 * P);
}

#[test]
fn tokens_rise_across_a_restart_of_all_voters_whose_clocks_went_back() {
    let (mut office, _) = Office::elected(3, |_, _| {});
    (0..3).for_each(|i| office.world.crash(i));
    // Two are enough, because they remember the roster.
    for i in 0..2 {
        office.world.step_wall_clock(i, -600_000);
        office.world.start(i, &[1 - i]);
        office.campaign(i, roster(0..3));
    }
    office.watch(20 * S);
    let terms = office.terms.lock().unwrap();
    assert!(matches!(&terms[..], [(_, first), (_, second)] if first.token() < second.token()), "{terms:?}");
}

#[test]
fn a_dead_voter_is_replaced_while_the_others_run() {
    let mut office = Office::with(5, |_, _| {});
    (0..3).for_each(|i| office.campaign(i, roster(0..3)));
    office.watch(10 * S);
    let leader = office.leader().unwrap();
    let [kept, dead] = but(leader, 3)[..] else { panic!("three voters") };
    office.world.crash(dead);
    let next = roster([kept, 3, 4]);
    office.ask(kept, |cluster| cluster.set_roster(next.clone()).unwrap());
    (3..5).for_each(|i| office.campaign(i, next.clone()));
    office.watch(10 * S);
    assert_eq!((office.leader(), office.terms()), (Some(leader), 1), "one of three cannot change the roster");
    assert!(office.problems(kept).contains(&format!("has the roster {}", roster(0..3))), "{}", office.problems(kept));

    office.ask(leader, |cluster| cluster.set_roster(next.clone()).unwrap());
    assert!(office.hand_over(leader) < S);
    office.world.crash(leader);
    office.watch(10 * S);
    assert!(office.leader().is_some());
    assert_eq!(office.problems(3), "");
}

#[test]
fn nodes_whose_rosters_differ_elect_no_leader_and_say_so() {
    for (one, other) in [(vec![0, 1, 2], vec![2, 3, 4]), (vec![0], vec![4])] {
        let mut office = Office::with(5, |_, _| {});
        // The shared voter comes once the rivals have met. Before that, it could rightly help one roster into force.
        office.world.crash(2);
        office.campaign(0, roster(one));
        office.campaign(4, roster(other.clone()));
        office.watch(S);
        office.world.start(2, &[0]);
        office.watch(20 * S);
        assert_eq!(office.terms(), 0);
        assert!(office.problems(0).contains(&format!("has the roster {}", roster(other))), "{}", office.problems(0));
    }
}

#[test]
fn bad_rosters_and_names_are_errors_or_problems() {
    let mut office = Office::with(2, |i, config| config.roster = (i == 1).then(|| roster([0, 7])));
    let mut error = |i: usize, name: &str, roster: Roster| {
        let cluster = office.world.cluster(i).clone();
        office.world.block_on(cluster.lead(name, &roster, |_| async {})).unwrap_err()
    };
    assert!(matches!(error(0, "job", roster([1])), LeadError::NotAVoter { .. }));
    assert!(matches!(error(1, "job", roster([0, 1])), LeadError::OtherRoster { .. }));
    for name in ["", "a\nb", &"x".repeat(129)] {
        assert!(matches!(error(0, name, roster([0])), LeadError::Name { .. }), "{name:?}");
    }
    office.campaign(0, roster([0, 7]));
    office.watch(15 * S);
    assert_eq!(office.terms(), 0);
    assert!(office.problems(0).contains("is not a member of this cluster"), "{}", office.problems(0));
    assert!(office.problems(1).contains("lacks this node"), "{}", office.problems(1));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn with_a_roster_only_its_majority_is_good_and_ready() {
    let configure = |_, config: &mut ClusterConfig| {
        (config.roster, config.readiness) = (Some(roster(0..5)), Readiness::Majority);
    };
    let (mut office, _) = Office::elected(5, configure);
    let mut look = |left: &[usize], right: &[usize]| {
        office.world.heal();
        office.world.partition(left, right);
        (0..5).for_each(|i| drop(office.ask(i, Cluster::standing)));
        office.watch(25 * S);
        let good = Vec::from_iter((0..5).filter(|i| office.ask(*i, Cluster::standing).is_good()));
        (good, Vec::from_iter((0..5).filter(|i| health(&mut office.world, *i).is_ready())))
    };
    assert_eq!(look(&[0, 1, 2], &[3, 4]), (vec![0, 1, 2], vec![0, 1, 2]));
    assert_eq!(look(&[0, 1], &[2, 3, 4]), (vec![2, 3, 4], vec![2, 3, 4]));
}

fn engines(voters: Roster) -> EngineWorld {
    let (mut world, mut setup) = (EngineWorld::new(WorldConfig::default(), 1), LeaseSetup::default());
    setup.roster = Some(voters);
    world.set_lease_setup(setup);
    world
}

/// The other voters have no link to it, as if it were too old, but a further member tells of it.
#[test]
fn a_voter_that_is_known_only_from_gossip_is_named_and_there_is_no_leader() {
    let mut world = engines(roster([0, 1, 3]));
    world.partition(&[0, 1], &[3]);
    world.start_cluster(2);
    world.set_lease_setup(LeaseSetup::default());
    world.start(2, &[0]);
    world.start(3, &[2]);
    world.change_lease(0, |lease| lease.campaign("job".into(), false));
    world.run_for(20 * S);
    assert_eq!(world.engine(0).lease().0.term("job"), None);
    let problems = roster_words(&world.engine(0).health());
    let absent = cluster_testkit::internal::name_of(3);
    assert!(problems.contains(&format!("voter {absent} (alive) does not answer")), "{problems}");
    assert_eq!(world.count("failed"), 0);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn voters_that_are_not_neighbours_link_to_each_other() {
    let mut world = engines(roster([0, 20, 40, 60, 79]));
    world.start_cluster(80);
    world.change_lease(79, |lease| lease.campaign("job".into(), false));
    world.run_for(12 * S);
    assert!(world.engine(79).lease().0.term("job").is_some());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_thousand_names_cost_the_traffic_of_one() {
    let bytes = |names: usize| {
        let mut world = engines(roster(0..3));
        world.start_cluster(3);
        let name = |n| format!("shard/{n}");
        (0..3).for_each(|i| {
            world.change_lease(i, |lease| (0..names).for_each(|n| lease.campaign(name(n).into(), false)))
        });
        world.run_for(10 * S);
        let before = world.sent().wire;
        world.run_for(10 * S);
        let holders = |n| (0..3).filter(|i| world.engine(*i).lease().0.term(&name(n)).is_some()).count();
        assert!((0..names).all(|n| holders(n) == 1));
        world.sent().wire - before
    };
    let (one, thousand) = (bytes(1), bytes(1_000));
    assert!(thousand <= one * 11 / 10, "{thousand} and {one}");
}

#[test]
fn a_node_may_want_10_000_names() {
    use futures_util::FutureExt;
    Office::with(1, |_, _| {}).ask(0, |cluster| {
        let hold = |n: usize| Box::pin(async move { cluster.hold(&n.to_string(), |_| async {}).await });
        let mut waiting = Vec::from_iter((0..10_000).map(hold));
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        assert_eq!(hold(10_000).now_or_never(), Some(Err(LeadError::TooManyNames)));
        assert_eq!(hold(0).now_or_never(), None);
    });
}
