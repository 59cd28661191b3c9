//! Views that are too long for one message.

use std::time::Duration;

use cluster_gossip::internal::wire::{Answer, Entry, Request, Update};
use cluster_gossip::{Output, Swim};
use cluster_types::{Claim, Instant};

use crate::cores::{info, metadata};
use crate::hand::{Hand, alive, ms, node};

const PAGE: usize = 256 * 1_024;

/// A core that is linked to `peer`, and knows `count` members whose names begin with its own. Each takes 550 bytes.
fn core(own: &str, peer: &str, count: usize) -> Swim {
    let mut swim = Hand::named(own, &[peer], std::sync::Arc::new(cluster_gossip::NoSeal)).swim;
    let entry = |i| Entry {
        update: Update::unproven(Claim { meta_version: 1, ..alive(&format!("{own}{i}")) }),
        metadata: Some(metadata(500)),
        gone_for: Duration::ZERO,
    };
    let (kind, body) = Request::Push((0..count).map(entry).collect()).encode();
    swim.handle_request(Instant::ORIGIN, &info(peer), kind, &body);
    while swim.poll_output().is_some() {}
    swim
}

/// Answers a core's requests until it has no more. Returns the lengths of all messages, and for each end of a join
/// how many members the core knew then, or why it failed.
fn serve(
    asker: &mut Swim,
    mut answer: impl FnMut(u16, &[u8]) -> Option<(u16, Vec<u8>)>,
) -> (Vec<usize>, Vec<Result<usize, String>>) {
    let (mut lens, mut ends) = (Vec::new(), Vec::new());
    while let Some(output) = asker.poll_output() {
        match output {
            Output::Request { token, kind, body, .. } => {
                let answer = answer(kind, &body).ok_or_else(|| "no answer".to_owned());
                lens.extend([body.len(), answer.as_ref().map_or(0, |(_, body)| body.len())]);
                assert!(lens.len() < 1_000, "it never ends");
                asker.handle_answer(Instant::ORIGIN + ms(500), token, answer);
            }
            Output::Joined { .. } => ends.push(Ok(asker.live_others())),
            Output::JoinFailed { reason, .. } => ends.push(Err(reason)),
            _ => {}
        }
    }
    (lens, ends)
}

#[test]
fn a_join_ends_when_the_last_page_has_arrived() {
    let (mut a, mut b) = (core("a", "b", 20), core("b", "a", 1_100));
    a.join(&node("b"));
    let (lens, ends) = serve(&mut a, |kind, body| b.handle_request(Instant::ORIGIN, &info("a"), kind, body));
    assert_eq!((ends, b.live_others()), (vec![Ok(1_121)], 1_121));
    assert!(lens.iter().all(|len| *len <= PAGE), "{lens:?}");
    assert_eq!(lens.iter().filter(|len| **len > PAGE / 4).count(), 3, "605 kB, each member once: {lens:?}");
}

#[test]
fn two_long_views_are_merged_by_one_comparison_in_pages() {
    let (mut a, mut b) = (core("a", "b", 700), core("b", "a", 900));
    a.handle_timeout(Instant::ORIGIN + ms(500));
    let (lens, ends) = serve(&mut a, |kind, body| b.handle_request(Instant::ORIGIN, &info("a"), kind, body));
    assert_eq!((a.live_others(), b.live_others(), ends), (1_601, 1_601, vec![]));
    assert!(lens.iter().all(|len| *len <= PAGE), "{lens:?}");
}

#[test]
fn a_join_fails_if_a_later_page_does() {
    let mut a = core("a", "b", 0);
    a.join(&node("b"));
    let mut first = Some(Answer::Page { next: 100, entries: Vec::new() }.encode());
    assert_eq!(serve(&mut a, |_, _| first.take()).1, [Err("no answer".to_owned())]);
}

#[test]
fn a_member_cannot_send_pages_for_ever() {
    let mut a = core("a", "b", 0);
    a.join(&node("b"));
    let (lens, ends) = serve(&mut a, |_, _| Some(Answer::Page { next: 0, entries: Vec::new() }.encode()));
    assert_eq!((lens.len() / 2, ends), (1 + 256, vec![Ok(1)]), "the join, and one request for each bucket");
}
