//! The bytes of hellos and refusals.
//!
//! `golden_bytes` compares what this version writes with the snapshot in `snapshots/`. The other tests read what older
//! and later versions send. These bytes are released, so a failure is mended in the code, and not by changing them. A
//! new field gets a new line in the snapshot.
//!
//! The bodies are postcard, which encodes a tuple like a struct with the same fields. So tuples stand in for the
//! structs of other versions. `codec::read` returns the fixed fields and the optional byte `unpacks` after them,
//! without the checks against a certificate.

use super::*;
use cluster_types::Features;

/// A change here changes the protocol, and nodes of two versions meet in every rolling upgrade.
#[test]
fn golden_bytes() {
    let hello = Hello {
        node: "db-1".parse().unwrap(),
        client: false,
        cluster: "prod".parse().unwrap(),
        life: Life::from_raw(0x0102_0304_0506_0708),
        incarnation: Incarnation::from_raw(77),
        addr: "10.0.0.1:7946".parse().unwrap(),
        dial: 3,
        draining: true,
        facts: Facts::of(Features::from_bits(0, 0b1_0010)),
        meta_version: 2,
        proof: vec![7; 3],
        unpacks: 0,
    };
    let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let holder = "10.0.0.2:7946".parse().unwrap();
    let lines = [
        format!("hello, control: {}", hex(hello.encode(LinkClass::Control))),
        format!("hello, data: {}", hex(hello.encode(LinkClass::Data))),
        format!("hello, of one who unpacks: {}", hex(Hello { unpacks: 6, ..hello.clone() }.encode(LinkClass::Data))),
        format!("hello, private, of a client: {}", hex(Hello { client: true, ..hello }.encode(LinkClass::Private))),
        format!("refusal, draining: {}", hex(Refusal::Draining.encode())),
        format!("refusal, name taken: {}", hex(Refusal::NameTaken { holder }.encode())),
        format!("refusal, full: {}", hex(Refusal::Full.encode())),
        format!("refusal, in words: {}", hex(Refusal::Other("no".into()).encode())),
    ];
    insta::assert_snapshot!(lines.join("\n"));
}

#[test]
fn refusals_are_what_they_were() {
    let holder = "[::1]:1".parse().unwrap();
    for refusal in [Refusal::Draining, Refusal::NameTaken { holder }, Refusal::Full, Refusal::Other("because".into())] {
        assert_eq!(Refusal::decode(&refusal.encode()).unwrap(), refusal);
    }
    // An unknown code of a later version counts as a refusal with text only. The fields are the code, the reason, the
    // holder's address, and one that this version does not know.
    let later = crate::wire::frame::encode_body(&(200u8, "the moon", None::<SocketAddr>, "more of it"));
    assert_eq!(Refusal::decode(&later).unwrap(), Refusal::Other("the moon".into()));
    assert!(Refusal::decode(&[0xff; 3]).is_err());
}

/// Frozen: whatever is added to the hello, one from 0.2.0, the first release in this format, must keep its meaning.
#[test]
fn a_hello_of_the_first_release_is_understood() {
    let frozen = "01010470726f640464622d3100888e98a8c0e08081014d000a0000018a3e0103000200120203070707";
    let bytes: Vec<u8> =
        (0..frozen.len()).step_by(2).map(|at| u8::from_str_radix(&frozen[at..at + 2], 16).unwrap()).collect();
    // A later version appends bytes. The first of them is read as `unpacks`, which this test does not look at.
    for later in [bytes.clone(), [&bytes[..], b"+later"].concat()] {
        let (said, _) = codec::read(&later).unwrap();
        assert_eq!((said.cluster.as_str(), said.node.as_str(), said.client), ("prod", "db-1", false));
        assert_eq!((said.life, said.incarnation, said.dial, said.draining), (0x0102_0304_0506_0708, 77, 3, true));
        assert_eq!((said.addr, said.link_class()), ("10.0.0.1:7946".parse().unwrap(), LinkClass::Control));
        let facts = Facts::decode(&said.facts).unwrap();
        assert_eq!(facts, Facts::of(Features::from_bits(0, 0b1_0010)));
        assert_eq!((said.meta_version, said.proof), (2, vec![7; 3]));
    }
}

/// The fields of 0.1: range, features, cluster, node, client, life, incarnation, address, draining, dial, class.
#[test]
fn a_hello_of_version_0_1_is_another_version() {
    let addr: SocketAddr = "10.0.0.1:7946".parse().unwrap();
    for node in ["a", "db-1"] {
        let hello = (1u16, 1u16, 0u64, "prod", node, false, 7u64, 77u64, addr, false, 0u64, 0u8);
        let error = codec::read(&crate::wire::frame::encode_body(&hello)).unwrap_err();
        assert!(matches!(error, HelloError::Incompatible { .. }), "{error}");
        assert!(error.to_string().starts_with("the peer runs version 0.1"), "{error}");
    }
}
