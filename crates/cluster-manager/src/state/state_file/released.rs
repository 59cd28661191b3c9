//! What only the node itself reads of a released state file. `tests/it/released.rs` checks the public part.

use std::path::Path;
use std::time::Duration;

use cluster_lease::{Era, Record};

use super::{State, StateFile};
use crate::machine::storage::SystemStorage;

fn stored(release: &str, name: &str) -> State {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../dev/stored/{release}/{name}"));
    let file = StateFile::new(path, "prod".parse().unwrap(), "db-3".parse().unwrap());
    file.read_from(&SystemStorage).expect("readable").expect("usable").expect("it exists")
}

/// The voter wrote the file while it held a lock, in the middle of a change of the roster.
#[test]
fn a_voter_of_0_3_0_keeps_its_era_its_pledge_and_its_ceiling() {
    let state = stored("0.3.0", "state.json");
    let era = Era { number: 1, roster: "db-1,db-2,db-3".parse().unwrap(), longest: Duration::from_millis(6_300) };
    let pledge = "db-2,db-3".parse().unwrap();
    assert_eq!(state.lease, Record { era: Some(era), pledge: Some(pledge), ceiling: 1_798_419_258_821_576 });
    assert_eq!(state.addr, Some("127.0.0.1:27103".parse().unwrap()));
}

/// The voter wrote one file after a change of the roster, and the other after a recovery with a floor of 4e15.
#[test]
fn a_voter_of_0_4_0_keeps_its_history_and_its_recovery() {
    for (file, number, roster, ceiling) in [
        ("state.json", 1_510_810_580_942_850, "db-2,db-3", 1_798_527_459_754_576),
        ("state-recovered.json", 1_510_810_581_073_920, "db-3", 4_000_000_001_048_576),
    ] {
        let era = Era { number, roster: roster.parse().unwrap(), longest: Duration::from_millis(6_300) };
        assert_eq!(era.history(), 22_512_832, "the bits above the lowest 26");
        assert_eq!(stored("0.4.0", file).lease, Record { era: Some(era), pledge: None, ceiling }, "{file}");
    }
}
