//! Each kind of slow party, as a member and as a client, beside each kind of bystander.
//!
//! Exactly those bystanders wait that a [`Coupling`] names. After the release, every call succeeds.

use cluster_testkit::net::LinkModel;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::parties::{Bystander, Party};
use super::world::{MIB, Role, S, World};

/// Whose call a bystander is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    SameLink,
    /// Another process with the slow client's certificate.
    SameName,
    OtherName,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    party: Party,
    count: usize,
    role: Role,
}

/// A row of the manual's table.
struct Coupling {
    row: &'static str,
    applies: fn(Case) -> bool,
    delays: fn(Origin, Bystander) -> bool,
}

const fn is_long_request(bystander: Bystander) -> bool {
    matches!(bystander, Bystander::MediumRequest | Bystander::LongRequest)
}

const COUPLINGS: [Coupling; 7] = [
    Coupling {
        row: "The handler of a message without an order key waits.",
        applies: |case| case.party == Party::Messages,
        delays: |origin, bystander| origin == Origin::SameLink && bystander == Bystander::Message,
    },
    Coupling {
        row: "A message or request of 32 MiB or more with an order key waits in its handler.",
        applies: |case| case.party == Party::LongKeyedRequests,
        delays: |origin, bystander| origin == Origin::SameLink && bystander == Bystander::KeyedRequest,
    },
    Coupling {
        row: "A member's requests wait in the handlers of four channels, with 32 MiB on each.",
        applies: |case| matches!(case, Case { party: Party::RequestsOnChannels(4), count: 68.., role: Role::Member }),
        delays: |origin, bystander| origin == Origin::SameLink && is_long_request(bystander),
    },
    Coupling {
        row: "A client's requests wait in the handlers of two channels, with 32 MiB on each.",
        applies: |case| {
            case.role != Role::Member && matches!(case, Case { party: Party::RequestsOnChannels(2..), count: 34.., .. })
        },
        delays: |origin, bystander| origin != Origin::OtherName && is_long_request(bystander),
    },
    Coupling {
        row: "A client has 336 requests above 4 KiB in flight.",
        applies: |case| {
            case.role != Role::Member && matches!(case, Case { party: Party::Requests(5_000), count: 336.., .. })
        },
        delays: |origin, bystander| origin == Origin::SameLink && is_long_request(bystander),
    },
    Coupling {
        row: "A client has 100 streams and gRPC calls open.",
        applies: |case| case.role != Role::Member && case.party == Party::IdleStreams && case.count >= 100,
        delays: |origin, bystander| origin == Origin::SameLink && bystander == Bystander::Stream,
    },
    Coupling {
        row: "Handlers that read slowly are more than 32 MiB behind a client's streams.",
        applies: |case| case.role != Role::Member && case.party == Party::TrickledUploads && case.count > 32,
        delays: |origin, _| origin == Origin::SameLink,
    },
];

/// Each party, with numbers of calls on both sides of the limit that it can reach.
const PARTIES: [(Party, &[usize]); 16] = [
    (Party::UnreadUploads, &[1, 27]),
    (Party::TrickledUploads, &[1, 36]),
    (Party::UnreadDownloads, &[1, 20]),
    (Party::IdleStreams, &[1, 99, 100]),
    (Party::AbandonedUploads, &[1, 40]),
    (Party::Requests(10), &[1, 500]),
    (Party::Requests(5_000), &[1, 335, 336]),
    (Party::Requests(2 * MIB), &[1, 24]),
    (Party::RequestsOnChannels(2), &[2, 36]),
    (Party::RequestsOnChannels(4), &[4, 68]),
    (Party::UnpolledRequests, &[1, 8]),
    (Party::UnreadReplies, &[1, 5]),
    (Party::AbandonedRequests, &[1, 40]),
    (Party::Messages, &[1, 100]),
    (Party::KeyedMessages, &[1, 100]),
    (Party::LongKeyedRequests, &[2]),
];

fn cases(role: Role) -> impl Iterator<Item = Case> {
    let parties = PARTIES.into_iter().filter(move |(party, _)| role == Role::Member || !party.needs_a_member());
    parties.flat_map(move |(party, counts)| counts.iter().map(move |count| Case { party, count: *count, role }))
}

impl Case {
    async fn check(self) {
        let Self { party, count, role } = self;
        let mut world = World::new(super::seed(), LinkModel::lan());
        let slow = world.caller(role, "slow").await;
        let mut callers =
            vec![(Origin::SameLink, slow.clone()), (Origin::OtherName, world.caller(role, "other").await)];
        if role != Role::Member {
            callers.push((Origin::SameName, world.caller(role, "slow").await));
        }
        let mut calls: JoinSet<()> = (0..count).map(|n| party.call(slow.clone(), n, world.released.clone())).collect();
        // By then, the party has sent all that it can.
        sleep(5 * S).await;
        let (mut delayed, mut coupled) = (Vec::new(), Vec::new());
        for (origin, caller) in &callers {
            for &bystander in Bystander::all_of(caller) {
                let is_coupled = COUPLINGS.iter().any(|it| (it.applies)(self) && (it.delays)(*origin, bystander));
                coupled.extend(is_coupled.then_some((origin, bystander)));
                delayed.extend((!bystander.passes(caller).await).then_some((origin, bystander)));
            }
        }
        assert_eq!(delayed, coupled, "{self:?}");
        let avoided = Vec::from_iter(world.clients.iter().filter_map(|client| client.hosts()[0].avoided_because));
        assert!(avoided.is_empty() || !coupled.is_empty(), "{self:?}: the server is avoided for {avoided:?}");
        world.released.cancel();
        let ended = timeout(60 * S, std::mem::take(&mut calls).join_all()).await;
        assert!(ended.is_ok(), "{self:?}: the slow calls do not end after the release");
        for &bystander in Bystander::all_of(&slow) {
            assert!(bystander.passes(&slow).await, "{self:?}: {bystander:?} waits after the release");
        }
    }
}

async fn check_all(cases: impl Iterator<Item = Case>) {
    for case in cases {
        case.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_members_slow_call_delays_no_other_kind() {
    check_all(cases(Role::Member).filter(|case| case.count == 1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_clients_slow_call_delays_no_other_kind() {
    check_all(cases(Role::Client).filter(|case| case.count == 1)).await;
}

#[tokio::test(start_paused = true)]
async fn an_unread_upload_delays_no_other_call_of_a_client_without_our_credit() {
    Case { party: Party::UnreadUploads, count: 2, role: Role::ClientWithoutCredit }.check().await;
}

#[tokio::test(start_paused = true)]
async fn a_clients_long_requests_wait_only_on_their_channel() {
    Case { party: Party::Requests(2 * MIB), count: 17, role: Role::Client }.check().await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_members_slow_calls_delay_only_what_the_manual_lists() {
    check_all(cases(Role::Member).filter(|case| case.count > 1)).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_clients_slow_calls_delay_only_what_the_manual_lists() {
    check_all(cases(Role::Client).filter(|case| case.count > 1)).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_same_holds_for_a_client_without_our_credit() {
    check_all(cases(Role::ClientWithoutCredit).filter(|case| case.count > 1)).await;
}

#[test]
fn the_manual_lists_these_couplings_and_each_has_a_case() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/limits.md")).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with("What a slow call delays")).unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next()).skip(1);
    assert_eq!(Vec::from_iter(rows), COUPLINGS.map(|coupling| coupling.row));
    for Coupling { row, applies, .. } in COUPLINGS {
        assert!(cases(Role::Member).chain(cases(Role::Client)).any(applies), "{row}");
    }
}
