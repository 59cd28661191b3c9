//! The limit on lifelines, and their secrets.

use cluster_failure::LifelineEnd;

use super::*;
use crate::Lifeline;

#[test]
fn the_keys_of_lifelines_cannot_be_printed() {
    let known = Known::default();
    known.keys().insert([171; 32], [171; 32]);
    assert!(!format!("{known:?}").contains("171"));
}

#[tokio::test]
async fn a_lifeline_whose_link_is_gone_makes_room_and_its_end_is_no_evidence() {
    let acceptor = Acceptor::begin((Ipv4Addr::LOCALHOST, 0).into(), None, 2).unwrap();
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
