//! This version reads and writes the bytes of 0.9.0.
//!
//! `0.9.0.txt` has what that release writes for the values of these tests, with each openraft that it can run. Its
//! lines are never edited.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::alias::{EntryOf, SnapshotMetaOf, StoredMembershipOf};
use openraft::raft::{TransferLeaderError, TransferLeaderResponse, VoteResponse};
use openraft::{EntryPayload, Membership, Vote};

use super::*;
use crate::transfer::{Begin, End, Offer};

openraft::declare_raft_types!(Types: D = String, R = (), NodeId = RaftId, Node = String, AsyncRuntime = crate::Runtime);

type Ballot = VoteOf<Types>;

const ALL: [&str; 3] = ["0.9", "alpha", "stable"];
/// Those that have the kinds 3 to 6.
const ON_0_10: [&str; 2] = ["alpha", "stable"];

/// The bytes of a message as 0.9.0 writes it with this openraft.
#[track_caller]
fn recorded(openraft: &str, name: &str) -> Vec<u8> {
    let prefix = format!("{openraft} {name} ");
    let line = include_str!("0.9.0.txt").lines().find_map(|line| line.strip_prefix(&prefix));
    hex::decode(line.unwrap_or_else(|| panic!("{prefix}is not recorded"))).unwrap()
}

fn id(name: &str) -> RaftId {
    name.parse().unwrap()
}

fn leader() -> Ballot {
    Vote::new_committed(3, id("a"))
}

fn candidate() -> Ballot {
    Vote::new(4, id("b"))
}

fn at(index: u64) -> Option<LogIdOf<Types>> {
    Some(openraft::testing::log_id::<Types>(3, id("a"), index))
}

/// "a" and "b" vote, and "c" learns.
fn membership() -> Membership<RaftId, String> {
    let nodes: BTreeMap<_, _> = ["a", "b", "c"].into_iter().map(|name| (id(name), format!("at {name}"))).collect();
    Membership::new(vec![BTreeSet::from([id("a"), id("b")])], nodes).unwrap()
}

#[test]
fn appends() {
    let payloads =
        [EntryPayload::Blank, EntryPayload::Normal("put".to_owned()), EntryPayload::Membership(membership())];
    let entries: Vec<EntryOf<Types>> = (300..)
        .zip(payloads)
        .map(|(index, payload)| EntryOf::<Types> { log_id: at(index).unwrap(), payload })
        .collect();
    let full = AppendEntriesRequest::<Types> { vote: leader(), prev_log_id: at(299), leader_commit: at(298), entries };
    let empty = AppendEntriesRequest { vote: leader(), prev_log_id: None, leader_commit: None, entries: Vec::new() };
    for (name, writers, sent, format, is_behind) in [
        ("heartbeat", &ALL[..], &empty, Format::Postcard, false),
        ("append", &ALL, &full, Format::Postcard, false),
        ("append-message-pack", &ALL, &full, Format::MessagePack, false),
        ("append-behind", &ON_0_10, &full, Format::Postcard, true),
        ("append-behind-message-pack", &ON_0_10, &full, Format::MessagePack, true),
    ] {
        for openraft in writers {
            let bytes = recorded(openraft, name);
            assert_eq!(append(sent, format, is_behind).unwrap().0, bytes, "{openraft} {name}");
            let Ok(Asked::<Types>::Append { request, behind }) = Asked::read(&bytes, None) else {
                panic!("{openraft} {name}")
            };
            assert_eq!((format!("{request:?}"), behind), (format!("{sent:?}"), is_behind));
        }
    }
}

/// postcard alone would read `List(7)` as `Get(7)`.
#[test]
fn an_append_of_a_type_with_other_variants_is_refused_unless_it_has_names() {
    macro_rules! release {
        ($types:ident, $op:ident: $($variant:tt)*) => {
            #[derive(Debug, Serialize, Deserialize)]
            enum $op { $($variant)* }
            impl std::fmt::Display for $op {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    std::fmt::Debug::fmt(self, f)
                }
            }
            openraft::declare_raft_types!($types: D = $op, R = (), NodeId = RaftId, Node = String, AsyncRuntime = crate::Runtime);
        };
    }
    release!(Old, OldOp: #[serde(alias = "Ping0")] Ping, Get(u32), Delete(u32));
    release!(New, NewOp: Ping, List(u32), Get(u32));
    let carried = |ops: [NewOp; 2], format| {
        let entries = (0..)
            .zip(ops)
            .map(|(index, op)| EntryOf::<New> { log_id: at(index).unwrap(), payload: EntryPayload::Normal(op) });
        let request = AppendEntriesRequest::<New> {
            vote: leader(),
            prev_log_id: None,
            leader_commit: None,
            entries: entries.collect(),
        };
        let (bytes, _, checksum) = append(&request, format, false).unwrap();
        Asked::<Old>::read(&bytes, checksum).map(|asked| match asked {
            Asked::Append { request, .. } => format!("{:?}", request.entries[1].payload),
            _ => unreachable!("it is an append"),
        })
    };
    assert!(carried([NewOp::Ping, NewOp::Ping], Format::Postcard).is_ok());
    let refused = carried([NewOp::Ping, NewOp::List(7)], Format::Postcard);
    assert!(matches!(refused, Err(Unreadable::Damaged(FormatError::OtherShape))), "{refused:?}");
    assert!(carried([NewOp::Ping, NewOp::Get(7)], Format::MessagePack).unwrap().contains("Get(7)"));
}

#[test]
fn requests_for_votes() {
    let plain = VoteRequest::<Types>::new(candidate(), at(302));
    let read = |openraft, name| Asked::<Types>::read(&recorded(openraft, name), None).unwrap();
    for openraft in ALL {
        assert!(matches!(read(openraft, "vote"), Asked::Vote(vote, None) if vote == plain), "{openraft}");
    }
    for openraft in ON_0_10 {
        assert_eq!(request(VOTE, &plain).unwrap(), recorded(openraft, "vote"));
        assert_eq!(request(PRE_VOTE, &plain).unwrap(), recorded(openraft, "pre-vote"));
        assert!(matches!(read(openraft, "pre-vote"), Asked::PreVote(vote) if vote == plain), "{openraft}");
    }

    let asked_for = VoteRequest { leadership_transfer_from: Some(leader()), ..plain };
    assert_eq!(request(VOTE, &asked_for).unwrap(), recorded("stable", "vote-asked-for"));
    let named = read("stable", "vote-asked-for");
    assert!(matches!(named, Asked::Vote(vote, Some(Mandate::From(giver))) if vote == plain && giver == leader()));
    assert!(matches!(read("alpha", "vote-asked-for"), Asked::Vote(vote, Some(Mandate::Unnamed)) if vote == plain));
}

#[test]
fn requests_of_a_handover() {
    let lead = TransferLeaderRequest::<Types>::new(leader(), id("b"), at(302));
    for openraft in ON_0_10 {
        let bytes = recorded(openraft, "would-lead");
        assert_eq!(request(WOULD_LEAD, &()).unwrap(), bytes);
        assert!(matches!(Asked::<Types>::read(&bytes, None), Ok(Asked::WouldLead)));
        let bytes = recorded(openraft, "lead");
        assert_eq!(request(LEAD, &lead).unwrap(), bytes);
        assert!(matches!(Asked::read(&bytes, None), Ok(Asked::Lead(read)) if read == lead));
    }
}

#[track_caller]
fn check_reply<T: Serialize + DeserializeOwned>(writers: &[&str], name: &str, reply: &T) {
    let written = |reply: &T| write_reply(Ok::<_, String>(reply)).unwrap();
    for openraft in writers {
        let bytes = recorded(openraft, name);
        assert_eq!(written(reply), bytes, "{openraft} {name}");
        assert_eq!(written(&read_reply(&bytes).unwrap()), bytes, "{openraft} {name}");
    }
}

#[test]
fn replies() {
    let conflict = AppendError::Conflict { log_id: at(299).unwrap(), hint: None };
    check_reply(&ALL, "appended", &Appended::<Types>::from(Ok(at(302))));
    check_reply(&ALL, "appended-conflict", &Appended::<Types>::from(Err(conflict)));
    check_reply(&ALL, "appended-higher-vote", &Appended::<Types>::from(Err(AppendError::HigherVote(candidate()))));
    check_reply(&ALL, "voted", &VoteResponse::<Types>::new(candidate(), at(302), true));
    check_reply(&ON_0_10, "would", &true);

    let changed = TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() };
    let unflushed = TransferLeaderError::LogNotFlushed { expected: at(302), actual: at(300) };
    check_reply::<TransferLeaderResponse<Types>>(&ON_0_10, "leads", &Ok(()));
    check_reply::<TransferLeaderResponse<Types>>(&ON_0_10, "leads-vote-changed", &Err(changed));
    check_reply::<TransferLeaderResponse<Types>>(&ON_0_10, "leads-not-flushed", &Err(unflushed));
}

/// A member recognises these refusals by their words.
#[test]
fn refusals() {
    for openraft in ALL {
        let unknown = Failed::from(Unreadable::UnknownKind(9)).to_string();
        assert_eq!(unknown.as_bytes(), recorded(openraft, "refusal-unknown-kind"));
        assert_eq!(Failed::from(Unreadable::Empty).to_string().as_bytes(), recorded(openraft, "refusal-empty"));
    }
}

#[test]
fn replies_of_a_raft_that_has_stopped() {
    for (name, words) in [
        ("stopped", "raft stopped"),
        ("stopped-panicked", "panicked"),
        ("stopped-defensive", "has broken a rule"),
        ("stopped-store", "when Read Store: no disk"),
        ("stopped-vote", "when Write Vote: no disk"),
        ("stopped-logs", "when Seek Logs: no disk"),
        ("stopped-log", "when Delete Log((3, a, 300)): no disk"),
        ("stopped-log-index", "when Read LogIndex(300): no disk"),
        ("stopped-apply", "when Write Apply((3, a, 300)): no disk"),
        ("stopped-state-machine", "when Read StateMachine: no disk"),
        ("stopped-snapshot", r#"last: Some((3, a, 302)), membership: Some((3, a, 301)), id: "302" })): no disk"#),
        ("stopped-none", "when Read None: no disk"),
    ] {
        let read = read_reply::<bool>(&recorded("0.9", name));
        assert!(matches!(&read, Err(Failed::Stopped(why)) if why.contains(words)), "{name}: {read:?}");
    }
}

#[test]
fn offers_of_snapshots() {
    let last_membership = StoredMembershipOf::<Types>::new(at(301), membership());
    let meta = SnapshotMetaOf::<Types> { last_log_id: at(302), last_membership };
    let offer = Offer { vote: leader(), meta, len: 70_000 };
    for (name, format) in [("offer", Format::Postcard), ("offer-message-pack", Format::MessagePack)] {
        for openraft in ON_0_10 {
            assert_eq!(format.write(&offer, Vec::new()).unwrap(), recorded(openraft, name), "{openraft} {name}");
        }
        // Openraft 0.9 adds an id of the snapshot, where the others have an empty one.
        for openraft in ALL {
            let read: Offer<Ballot, SnapshotMetaOf<Types>> = format.read(&recorded(openraft, name)).unwrap();
            assert_eq!((read.vote, &read.meta, read.len), (offer.vote, &offer.meta, offer.len), "{openraft} {name}");
        }
    }
}

#[track_caller]
fn check_frame<T: Serialize + DeserializeOwned>(name: &str, frame: &T) {
    for openraft in ALL {
        let bytes = recorded(openraft, name);
        assert_eq!(write(frame).unwrap(), bytes, "{openraft} {name}");
        assert_eq!(write(&read::<T>(&bytes).unwrap()).unwrap(), bytes, "{openraft} {name}");
    }
}

#[test]
fn answers_to_snapshots() {
    for openraft in ALL {
        assert_eq!([SNAPSHOT, REQUEST, SNAPSHOT_MESSAGE_PACK], *recorded(openraft, "kinds-of-streams"));
    }
    check_frame("begin-at", &Begin::<Ballot>::At(1_000));
    check_frame("begin-higher-vote", &Begin::HigherVote(candidate()));
    check_frame("end-installed", &End::Installed(leader()));
    check_frame("end-damaged", &End::<Ballot>::Damaged);
}

#[test]
fn a_snapshot_that_cannot_be_stored() {
    // The error begins with the name of its type, which is the compiler's to choose. The rest must be equal.
    const HEAD: usize = 7;
    let without_type = |bytes: &[u8]| [&bytes[..HEAD], &bytes[HEAD + 1 + usize::from(bytes[HEAD])..]].concat();
    let written = write(&End::<Ballot>::Failed(Fatal::unstored(&io::Error::other("the disk is full")))).unwrap();
    for openraft in ALL {
        let bytes = recorded(openraft, "end-failed");
        assert_eq!(without_type(&written), without_type(&bytes), "{openraft}");
        let Ok(End::<Ballot>::Failed(at_the_end)) = read(&bytes) else { panic!("{openraft}") };
        let Ok(Begin::<Ballot>::Failed(at_once)) = read(&bytes) else { panic!("{openraft}") };
        for words in [at_the_end.to_string(), at_once.to_string()] {
            assert!(
                words.starts_with("when Write Snapshot(None): ") && words.ends_with(": the disk is full"),
                "{words}"
            );
        }
    }
}
