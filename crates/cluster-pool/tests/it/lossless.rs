//! A value that an encoding would change is an error at its sender.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::time::Duration;

use cluster_pool::{Channel, Encoding, Request, TypedError, TypedRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

const S: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Plain<T>(T);

impl<T: Serialize + DeserializeOwned + Send + 'static> TypedRequest for Plain<T> {
    const CHANNEL: Channel = Channel(1);
    type Reply = ();
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Packed<T>(T);

impl<T: Serialize + DeserializeOwned + Send + 'static> TypedRequest for Packed<T> {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = ();
}

#[track_caller]
fn refusal(request: &impl TypedRequest) -> String {
    match Request::of(request, S) {
        Err(TypedError::Encode { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_arrives<R: TypedRequest + PartialEq + Debug>(request: &R) {
    assert_eq!(&Request::of(request, S).unwrap().read::<R>().unwrap(), request);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Edit {
    phone: Option<Option<String>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    edit: Edit,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Change {
    Set(Option<u8>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Marker;

#[test]
fn message_pack_refuses_a_some_that_would_arrive_as_none() {
    let clear = || Edit { phone: Some(None) };
    for reason in [
        refusal(&Packed(clear())),
        refusal(&Packed(Flattened { edit: clear() })),
        refusal(&Packed(Some(()))),
        refusal(&Packed(Some(Some(None::<u8>)))),
        refusal(&Packed(Some(Plain(None::<u8>)))),
        refusal(&Packed(vec![BTreeMap::from([(1, Some(Box::new(())))])])),
    ] {
        assert!(reason.contains("as `None`: use an enum"), "{reason}");
    }
}

#[test]
fn every_other_option_arrives() {
    assert_arrives(&Plain(Edit { phone: Some(None) }));
    assert_arrives(&Packed(Edit { phone: Some(Some("112".into())) }));
    assert_arrives(&Packed(Some(Edit { phone: None })));
    assert_arrives(&Packed(Some(vec![None, Some(1_u8)])));
    assert_arrives(&Packed(Some(Change::Set(None))));
    assert_arrives(&Packed(Some(Marker)));
    assert_arrives(&Packed((Some(1_u8), None::<u8>, ())));
}

/// Is encoded as its text, which breaks off for an unknown currency.
#[derive(Debug, PartialEq, Deserialize)]
struct Price(String);

impl Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, rest) = self.0.split_at(2);
        f.write_str(whole)?;
        if rest.ends_with('$') { f.write_str(rest) } else { Err(fmt::Error) }
    }
}

impl Serialize for Price {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[test]
fn a_display_that_fails_halfway_sends_nothing() {
    let broken = || Price("19.99 ?".into());
    refusal(&Plain(broken()));
    refusal(&Plain(Some(vec![(1, broken())])));
    assert!(refusal(&Packed(broken())).contains("`Display` has failed"));
    assert_arrives(&Plain(Price("19.99 $".into())));
    assert_arrives(&Packed(Price("19.99 $".into())));
}

#[test]
fn postcard_passes_on_the_reason_of_a_type() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(try_from = "u16")]
    struct Port(u16);
    impl TryFrom<u16> for Port {
        type Error = &'static str;
        fn try_from(number: u16) -> Result<Self, Self::Error> {
            if number == 0 { Err("a port must not be 0") } else { Ok(Self(number)) }
        }
    }
    let error = Request::of(&Plain(Port(0)), S).unwrap().read::<Plain<Port>>().unwrap_err().to_string();
    assert!(error.contains("a port must not be 0"), "{error}");
    assert!(refusal(&Plain(Price("19.99 ?".into()))).contains("`Display` has failed"));
}
