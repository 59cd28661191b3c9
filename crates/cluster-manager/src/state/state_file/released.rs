//! What only the node itself reads of a released state file. `tests/it/released.rs` checks the public part.

use std::path::Path;
use std::time::Duration;

use cluster_failure::lease::{Era, Record};

use super::StateFile;
use crate::machine::storage::SystemStorage;

/// The voter wrote the file while it held a lock, in the middle of a change of the roster.
#[test]
fn a_voter_of_0_3_0_keeps_its_era_its_pledge_and_its_ceiling() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat/0.3.0/stored/state.json");
    let file = StateFile::new(path, "prod".parse().unwrap(), "db-3".parse().unwrap());
    let state = file.read_from(&SystemStorage).expect("readable").expect("usable").expect("it exists");
    let era = Era { number: 1, roster: "db-1,db-2,db-3".parse().unwrap(), longest: Duration::from_millis(6_300) };
    let pledge = "db-2,db-3".parse().unwrap();
    assert_eq!(state.lease, Record { era: Some(era), pledge: Some(pledge), ceiling: 1_798_419_258_821_576 });
    assert_eq!(state.addr, Some("127.0.0.1:27103".parse().unwrap()));
    assert_eq!(Vec::from_iter(state.members.iter().map(|saved| saved.known_by_ms)), [Some(1_798_419_257_744); 2]);
}
