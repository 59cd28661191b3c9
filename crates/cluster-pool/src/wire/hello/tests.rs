//! The bytes of hellos and refusals, against those of 0.9.0. `tests/it/versions.rs` has whole handshakes.
//!
//! The bodies are postcard, which encodes a tuple like a struct with the same fields. So tuples stand in for the
//! structs of later versions.

use cluster_types::Features;

use super::*;
use crate::wire::recorded::of_0_9_0;

/// The recorded hellos, by their names.
fn hellos() -> [(&'static str, Hello, LinkClass); 7] {
    let hello = |client, unpacks, offers_lifelines| Hello {
        node: "db-1".parse().unwrap(),
        client,
        cluster: "prod".parse().unwrap(),
        life: Life::from_raw(0x0102_0304_0506_0708),
        incarnation: Incarnation::from_raw(77),
        addr: "10.0.0.1:7946".parse().unwrap(),
        dial: 3,
        draining: true,
        facts: Facts::of(Features::from_bits(0, 0b1_0010)),
        meta_version: 2,
        proof: vec![7; 3],
        protocol: PROTOCOL_MAX,
        unpacks,
        offers_lifelines,
    };
    [
        ("hello of a member, control", hello(false, 6, true), LinkClass::Control),
        ("hello of a member, data", hello(false, 6, false), LinkClass::Data),
        ("hello of a member, private", hello(false, 0, true), LinkClass::Private),
        ("hello of a member, bulk", hello(false, 0, false), LinkClass::Bulk),
        ("hello of a client, data", hello(true, 0, false), LinkClass::Data),
        ("hello of a client, private", hello(true, 2, false), LinkClass::Private),
        ("hello of a client, bulk", hello(true, 4, false), LinkClass::Bulk),
    ]
}

#[test]
fn a_hello_differs_from_that_of_0_9_0_only_in_its_highest_protocol() {
    for (name, hello, class) in hellos() {
        let recorded = of_0_9_0(name);
        assert_eq!(hello.encode(class), [&[1, 2], &recorded[2..]].concat(), "{name}");
    }
}

#[test]
fn a_hello_of_0_9_0_is_read_whatever_a_later_version_appends() {
    for (name, hello, class) in hellos() {
        for later in [&b""[..], b"+later"] {
            let said = codec::read(&[&of_0_9_0(name), later].concat()).unwrap();
            assert!(!said.is_too_old() && said.protocol_max() < PROTOCOL_OF_LANE_STREAMS, "{name}");
            assert_eq!((said.cluster.as_str(), said.node.as_str(), said.client), ("prod", "db-1", hello.client));
            assert_eq!((said.life, said.incarnation, said.dial, said.draining), (0x0102_0304_0506_0708, 77, 3, true));
            assert_eq!((said.addr, said.link_class()), (hello.addr, class));
            assert_eq!((said.unpacks(), said.offers_lifelines()), (hello.unpacks, hello.offers_lifelines));
            assert_eq!(Facts::decode(&said.facts).unwrap(), hello.facts);
            assert_eq!((said.meta_version, said.proof), (2, vec![7; 3]));
        }
    }
}

/// A version that no longer runs beside 0.9.0 has no reason to send the flags that 0.9.0 reads.
#[test]
fn a_hello_of_a_later_protocol_needs_no_flags() {
    let recorded = of_0_9_0("hello of a member, control");
    let later = [&[2, 3], &recorded[2..recorded.len() - 1], &[0]].concat();
    assert!(!codec::read(&later).unwrap().is_too_old());
}

#[test]
fn refusals_have_the_bytes_of_0_9_0() {
    let holder = "10.0.0.2:7946".parse().unwrap();
    for (name, refusal) in [
        ("refusal, draining", Refusal::Draining),
        ("refusal, name taken", Refusal::NameTaken { holder }),
        ("refusal, full", Refusal::Full { limit: None }),
        ("refusal, [pool] max_total", Refusal::Full { limit: Some(ConnectionLimit::Total) }),
        ("refusal, [pool] max_per_peer", Refusal::Full { limit: Some(ConnectionLimit::PerPeer) }),
        ("refusal, [pool] max_per_client", Refusal::Full { limit: Some(ConnectionLimit::PerClient) }),
        ("refusal, [pool] max_bulk_per_peer", Refusal::Full { limit: Some(ConnectionLimit::BulkPerPeer) }),
        ("refusal, clock", Refusal::Clock("ahead".into())),
        ("refusal, in words", Refusal::Other("no".into())),
    ] {
        assert_eq!(refusal.encode(), of_0_9_0(name), "{name}");
        assert_eq!(Refusal::decode(&of_0_9_0(name)).unwrap(), refusal);
    }
}

#[test]
fn a_refusal_with_an_unknown_code_is_its_text() {
    // The fields are the code, the reason, the holder's address, and one that this version does not know.
    let later = crate::wire::frame::encode_body(&(200u8, "the moon", None::<SocketAddr>, "more of it"));
    assert_eq!(Refusal::decode(&later).unwrap(), Refusal::Other("the moon".into()));
    assert!(Refusal::decode(&[0xff; 3]).is_err());
}
