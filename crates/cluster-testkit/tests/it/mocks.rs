//! The mocks that the testkit collects are in use in the tests of the other crates.

use std::collections::BTreeSet;

/// A mock that no test uses belongs to an interface that no test covers.
#[test]
fn every_mock_has_a_unit_that_is_tried_with_it() {
    let gathered = include_str!("../../src/fixtures/mocks.rs");
    let names: BTreeSet<&str> = gathered
        .lines()
        .filter(|line| line.starts_with("pub use"))
        .flat_map(|line| line.split(|c: char| !c.is_alphanumeric()))
        .filter(|word| word.starts_with("Mock"))
        .collect();
    assert!(names.contains("MockProbePlan") && names.contains("MockConnection"), "{names:?}");
    let tests = [
        include_str!("../../../cluster-pool/tests/it/mocked.rs"),
        include_str!("../../../cluster-pool/tests/it/mocked_connections.rs"),
        include_str!("../../../cluster-gossip/tests/it/mocked_gossip.rs"),
        include_str!("../../../cluster-manager/tests/it/mocked_lifelines.rs"),
        include_str!("../../../cluster-manager/tests/it/mocked_manager.rs"),
        include_str!("traits/mocked.rs"),
    ];
    let unused: Vec<&&str> =
        names.iter().filter(|name| !tests.iter().any(|test| test.contains(&format!("{name}::new()")))).collect();
    assert!(unused.is_empty(), "no unit is tried with {unused:?}");
}
