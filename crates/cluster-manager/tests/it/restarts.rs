//! How soon the next process of a member is reached.

use std::time::Duration;

use cluster_manager::{Channel, State};
use cluster_testkit::{StackConfig, StackWorld};

/// The channel on which the nodes of a world echo.
const ECHO: Channel = Channel(12);
const S: Duration = Duration::from_secs(1);

/// The request is made while the member is away, so a dial of the old address is in progress when it returns.
#[test]
fn a_member_that_restarts_elsewhere_answers_within_fifty_milliseconds_of_its_return() {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    world.start_cluster(3);
    world.run_for(5 * S);
    world.go_away(1, 30 * S);
    world.run_for(2 * S);
    assert_eq!(world.reap(1), 0);
    let (asker, to) = (world.cluster(0).clone(), world.name(1).clone());
    let (answered, mut reply) = tokio::sync::oneshot::channel();
    world.spawn_on(0, async move { drop(answered.send(asker.request(&to, ECHO, "x", 20 * S).await)) });
    world.run_for(S / 2);
    world.readdress(1, ([10, 9, 9, 9], 7_000).into());
    world.start(1, &[2]);
    world.run_until(5 * S, |world| world.state(0, 1) == Some(State::Alive)).expect("it is back");
    // The world is looked at every 10 ms.
    world.run_for(Duration::from_millis(40));
    assert_eq!(reply.try_recv().expect("an outcome").expect("a reply").body, "x");
}
