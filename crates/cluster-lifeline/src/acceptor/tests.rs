//! The limit on lifelines, and their secrets.

use cluster_failure::LifelineEnd;

use super::*;
use crate::Lifeline;

#[test]
fn the_keys_of_lifelines_cannot_be_printed() {
    let known = Known::default();
    known.keys().insert([171; 32], ([171; 32], Holder::Member));
    assert!(!format!("{known:?}").contains("171"));
}

#[tokio::test]
async fn a_lifeline_whose_link_is_gone_makes_room_and_its_end_is_no_evidence() {
    let acceptor = Acceptor::begin((Ipv4Addr::LOCALHOST, 0).into(), None, Limits { total: 2, clients: 0 }).unwrap();
    let keys = [1, 2, 3].map(|n| Keys { question: [n; 32], answer: [n; 32] });
    keys.iter().for_each(|keys| acceptor.admit(keys));
    let _in_use = Lifeline::hold(acceptor.addr(), &keys[0]).await.unwrap();
    let mut stale = Lifeline::hold(acceptor.addr(), &keys[1]).await.unwrap();
    assert!(Lifeline::hold(acceptor.addr(), &keys[2]).await.is_err(), "both have links");
    assert_eq!(acceptor.refused(), 1);
    acceptor.dismiss(&keys[1]);
    let _new = Lifeline::hold(acceptor.addr(), &keys[2]).await.unwrap();
    assert_eq!(stale.ended().await, LifelineEnd::Broken);
}

fn acceptor(total: usize, clients: usize) -> (Acceptor, [Keys; 4]) {
    let acceptor = Acceptor::begin((Ipv4Addr::LOCALHOST, 0).into(), None, Limits { total, clients }).unwrap();
    (acceptor, [1, 2, 3, 4].map(|n| Keys { question: [n; 32], answer: [n; 32] }))
}

async fn end_of(mut lifeline: Lifeline) -> LifelineEnd {
    tokio::time::timeout(Duration::from_secs(10), lifeline.ended()).await.unwrap()
}

#[tokio::test]
async fn clients_have_a_quota_that_takes_no_room_from_members() {
    let (acceptor, [first, second, third, member]) = acceptor(8, 2);
    [&first, &second, &third].into_iter().for_each(|keys| acceptor.admit_client(keys));
    acceptor.admit(&member);
    let hold = |keys| Lifeline::hold(acceptor.addr(), keys);
    let (in_use, stale) = (hold(&first).await.unwrap(), hold(&second).await.unwrap());
    assert!(hold(&third).await.is_err());
    assert_eq!((acceptor.clients_refused(), acceptor.refused()), (1, 0));
    let of_member = hold(&member).await.unwrap();
    acceptor.dismiss(&second);
    let newcomer = hold(&third).await.unwrap();
    assert_eq!(end_of(stale).await, LifelineEnd::Broken);
    drop(acceptor);
    for lifeline in [in_use, of_member, newcomer] {
        assert_eq!(end_of(lifeline).await, LifelineEnd::Closed, "it was kept to the end");
    }
}

#[tokio::test]
async fn a_client_gives_way_to_a_member_and_its_end_is_no_evidence() {
    let (acceptor, [client, first, second, _]) = acceptor(2, 2);
    acceptor.admit_client(&client);
    [&first, &second].into_iter().for_each(|keys| acceptor.admit(keys));
    let hold = |keys| Lifeline::hold(acceptor.addr(), keys);
    let (_of_first, of_client) = (hold(&first).await.unwrap(), hold(&client).await.unwrap());
    let _of_second = hold(&second).await.unwrap();
    assert_eq!(end_of(of_client).await, LifelineEnd::Broken);
    assert!(hold(&client).await.is_err(), "no member gives way to a client");
}

#[tokio::test]
async fn the_keys_of_a_client_hold_only_one_lifeline() {
    let (acceptor, [greedy, other, ..]) = acceptor(8, 2);
    [&greedy, &other].into_iter().for_each(|keys| acceptor.admit_client(keys));
    let hold = |keys| Lifeline::hold(acceptor.addr(), keys);
    let (earlier, _later) = (hold(&greedy).await.unwrap(), hold(&greedy).await.unwrap());
    assert_eq!(end_of(earlier).await, LifelineEnd::Broken);
    assert!(hold(&other).await.is_ok());
}

#[tokio::test]
async fn a_process_that_goes_on_serving_resets_only_the_lifelines_of_clients() {
    let (acceptor, [client, member, ..]) = acceptor(8, 2);
    acceptor.admit_client(&client);
    acceptor.admit(&member);
    let hold = |keys| Lifeline::hold(acceptor.addr(), keys);
    let (of_client, of_member) = (hold(&client).await.unwrap(), hold(&member).await.unwrap());
    acceptor.reset_clients_on_drop();
    drop(acceptor);
    assert_eq!([end_of(of_client).await, end_of(of_member).await], [LifelineEnd::Broken, LifelineEnd::Closed]);
}

/// As `ss --kill` does. A shutdown leaves a listening socket in the same state, and needs no privilege.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_destroyed_listener_is_opened_again_and_costs_no_lifeline() {
    let (worker, (addr, waker)) = Worker::listen((Ipv4Addr::LOCALHOST, 0).into(), None, Limits::DEFAULT).unwrap();
    let listener = socket2::SockRef::from(worker.listener.as_ref().unwrap()).try_clone().unwrap();
    let known = Arc::<Known>::default();
    let threads = vec![spawn("lifelines", &known, move |known| worker.run(known)).unwrap()];
    let acceptor = Acceptor { addr, known, threads, waker };
    let [client, member] = [1, 2].map(|n| Keys { question: [n; 32], answer: [n; 32] });
    acceptor.admit_client(&client);
    acceptor.admit(&member);
    let of_client = Lifeline::hold(addr, &client).await.unwrap();

    listener.shutdown(std::net::Shutdown::Read).unwrap();
    let is_held = async { while Lifeline::hold(addr, &member).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(10), is_held).await.expect("it listens again");
    assert_eq!(acceptor.refused(), 0);
    drop(acceptor);
    assert_eq!(end_of(of_client).await, LifelineEnd::Closed, "it was kept to the end");
}
