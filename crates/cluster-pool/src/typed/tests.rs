//! Tests of how typed messages are encoded and named on the wire.
//!
//! They encode with `Message::of` and decode with `Received::read`, without a network. The expected marks are part of
//! the wire format, and must not be updated to match the code.

use super::*;
use cluster_types::Life;
use serde::Deserialize;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    item: String,
    pieces: u32,
}

impl TypedMessage for Order {
    const CHANNEL: Channel = Channel(7);
}

fn received(body: impl Into<Bytes>) -> Received {
    Received::new(Life::new(1, 1), Channel(7), body)
}

#[test]
fn a_typed_message_is_read_as_it_was_written_and_nothing_else_is() {
    let order = Order { item: "nuts".into(), pieces: 12 };
    let message = Message::of(&order).unwrap();
    assert_eq!(message.channel, Channel(7));
    assert_eq!(received(message.body.clone()).read::<Order>().unwrap(), order);
    // The body has 8 bytes: 2 of the mark, 5 of the text and 1 of the number. These errors do not count the mark, so
    // they report 5 - 2 and 10 - 2 bytes.
    let short = received(message.body.slice(..5)).read::<Order>().unwrap_err().to_string();
    assert!(short.starts_with("3 bytes are not a valid Order: "), "{short}");
    let long = received([&message.body[..], b"!!"].concat()).read::<Order>().unwrap_err().to_string();
    assert!(long.contains("8 bytes are not a valid Order: 2 bytes are left over; do both sides"), "{long}");
}

/// The bytes would also decode as an order of 5 pieces.
#[test]
fn another_type_on_a_channel_is_reported_by_its_name() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Invoice(String, u32);
    impl TypedMessage for Invoice {
        const CHANNEL: Channel = Channel(7);
    }
    /// An order under its new name.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Purchase(String, u32);
    impl TypedMessage for Purchase {
        const CHANNEL: Channel = Channel(7);
        fn name() -> &'static str {
            "Order"
        }
    }
    let invoice = Message::of(&Invoice("nuts".into(), 5)).unwrap();
    let refused = received(invoice.body).read::<Order>().unwrap_err();
    assert_eq!(refused, TypedError::OtherType { name: "Order", len: 8 });
    let renamed = Message::of(&Purchase("nuts".into(), 5)).unwrap();
    assert_eq!(received(renamed.body).read::<Order>().unwrap(), Order { item: "nuts".into(), pieces: 5 });
}

#[test]
fn a_mark_is_the_same_on_every_machine() {
    #[derive(Serialize, Deserialize)]
    struct Batch<T>(Vec<T>);
    impl TypedMessage for Batch<std::borrow::Cow<'static, str>> {
        const CHANNEL: Channel = Channel(8);
    }
    assert_eq!(Batch::<std::borrow::Cow<'static, str>>::name(), "Batch");
    assert_eq!(Order::name(), "Order");
    // Computed with an implementation in another language. The hashes before folding are 0x18e78237 and, as in FNV's
    // own test vectors, 0xbf9cf968.
    assert_eq!([mark("Order"), mark("foobar")], [0x9ad0_u16, 0x46f4].map(u16::to_le_bytes));
}

#[test]
fn a_typed_body_has_the_bytes_of_0_9_0() {
    let order = Order { item: "nuts".into(), pieces: 12 };
    for (name, encoding) in [("typed, postcard", Encoding::Postcard), ("typed, MessagePack", Encoding::MessagePack)] {
        let recorded = crate::wire::recorded::of_0_9_0(name);
        assert_eq!(encode_named("Order", encoding, &order).unwrap().0, recorded, "{name}");
        assert_eq!(decode_named::<Order>("Order", encoding, &recorded, None).unwrap(), order, "{name}");
    }
}
