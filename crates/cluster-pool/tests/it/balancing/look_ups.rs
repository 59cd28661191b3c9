//! Look-ups and dials leave a call most of its deadline, and a server is found soon at its new address.

use std::sync::atomic::Ordering;

use tokio::time::sleep;

use super::rig::{ASK, MS, PLAIN, Rig, S, WAYS, failed, load, shares};

#[tokio::test(start_paused = true)]
async fn a_slow_look_up_does_not_use_up_the_deadline() {
    for way in WAYS {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|config| config.deadline = Some(200 * MS)).await;
        rig.resolve(300 * MS, 0..3);
        assert_eq!(failed(&load(60, 10 * S, async |_| way.call(&client, PLAIN, S).await).await), 0, "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_dial_of_a_dead_host_does_not_use_up_the_deadline() {
    for is_preferred in [false, true] {
        let mut rig = Rig::on_lan(3);
        let client = rig.client(|config| config.deadline = Some(200 * MS)).await;
        let dead = rig.server(0).name().clone();
        rig.stop(0).await;
        let call = async |_| match is_preferred {
            true => client.get_connection_preferring(&dead).await.ok().map(|_| 0),
            false => ASK.call(&client, PLAIN, S).await,
        };
        assert_eq!(failed(&load(20, 2 * S, call).await), 0, "{is_preferred}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_at_a_new_address_has_its_share_within_ten_seconds() {
    // Server 2 stands for server 0 at its new address. The name may lose the old address before it gets the new one.
    for between in [&[0, 1][..], &[1]] {
        let mut rig = Rig::on_lan(3);
        rig.resolve(MS, 0..2);
        let client = rig.client(|_| {}).await;
        let call = async |_| ASK.call(&client, PLAIN, S).await;
        load(20, 50 * MS, call).await;
        rig.resolve(MS, between.iter().copied());
        rig.stop(0).await;
        load(70, 100 * MS, call).await;
        rig.resolve(MS, 1..3);
        let shares = shares(&load(130, 100 * MS, call).await[100..]);
        assert!(shares[2] >= 30 / 4, "{between:?}: {shares:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_look_ups_for_a_missing_server_are_paced_and_delay_no_call() {
    let mut rig = Rig::on_lan(3);
    let client = rig.connected(|_| {}).await;
    rig.resolve(S, 0..3);
    let stopped = rig.stop(0).await;
    let call = async |_| tokio::time::timeout(50 * MS, ASK.call(&client, PLAIN, S)).await.ok()?;
    assert_eq!(failed(&load(100, 250 * MS, call).await), 0);
    // The first, and then one every six seconds: five of pause, and one for the answer.
    assert_eq!(rig.names.look_ups.load(Ordering::Relaxed), 1 + 4);
    rig.restart(0, stopped);
    load(40, 250 * MS, call).await;
    sleep(S).await;
    let before = rig.names.look_ups.load(Ordering::Relaxed);
    load(15, S, call).await;
    assert_eq!(rig.names.look_ups.load(Ordering::Relaxed), before, "the server is back");
}
