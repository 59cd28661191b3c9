//! Which changes of a type the checksum lets pass, and its values, which are part of the wire format.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use crate::message::encoding::{Encoding, Undecodable, take_checked_postcard, write_checked_postcard};

macro_rules! types {
    ($($item:item)*) => {$(
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        $item
    )*};
}

types! {
    enum Op { Get(u32), Delete(u32) }
    enum Inserted { List(u32), Get(u32), Delete(u32) }
    enum Appended { Get(u32), Delete(u32), List(u32) }
    enum Reordered { Delete(u32), Get(u32) }
    enum Renamed { Fetch(u32), Delete(u32) }
    enum NameKept { #[serde(rename = "Get")] Fetch(u32), Delete(u32) }
    enum Aliased { #[serde(alias = "Ping0")] Ping, Get(u32), Delete(u32) }
    enum AliasedInserted { Ping, List(u32), Get(u32), Delete(u32) }
    enum Skipping { #[serde(skip)] _Local, Get(u32), Delete(u32) }
    enum Long { Go { eight_ch: u8, a_name_of_nineteen_: bool } }
    enum Move { Go { from: u32, to: u32 } }
    enum MoveSwapped { Go { to: u32, from: u32 } }
    struct Pay { from: u32, to: u32 }
    struct Swapped { to: u32, from: u32 }
    struct Replaced { from: u32, fee: u32 }
    struct Source { #[serde(alias = "from")] source: u32, to: u32 }
    struct Sparse { #[serde(skip_serializing_if = "Option::is_none")] first: Option<()>, second: Option<u8> }
    struct Cached { id: u32, #[serde(skip)] cache: u32 }
    struct Id(u32);
    #[serde(from = "Vec<u32>")] struct Distinct(Vec<u32>);
}

impl From<Vec<u32>> for Distinct {
    fn from(mut numbers: Vec<u32>) -> Self {
        numbers.dedup();
        Self(numbers)
    }
}

const PAY: Pay = Pay { from: 1, to: 2 };
const SWAPPED: Swapped = Swapped { from: 1, to: 2 };

trait Value: Serialize + DeserializeOwned + PartialEq + Debug {}
impl<T: Serialize + DeserializeOwned + PartialEq + Debug> Value for T {}

fn carried<To: Value>(encoding: Encoding, sent: &impl Serialize) -> Result<To, Undecodable> {
    let (bytes, checksum) = encoding.encode(sent, Vec::new()).unwrap();
    encoding.decode_checked(&bytes, checksum)
}

#[track_caller]
fn arrives<To: Value>(sent: impl Serialize, meant: To) {
    assert_eq!(carried(Encoding::Postcard, &sent).ok(), Some(meant));
}

/// postcard alone reads the bytes as a `To`, and only the checksum tells that they are none.
#[track_caller]
fn is_refused<To: Value>(sent: impl Serialize) {
    assert!(carried::<To>(Encoding::UncheckedPostcard, &sent).is_ok());
    assert!(matches!(carried::<To>(Encoding::Postcard, &sent), Err(Undecodable::OtherShape)));
}

/// The numbers were computed from `docs/dev/wire.md` in another language. If they fail, the code is wrong.
#[test]
fn the_sender_and_the_receiver_compute_the_specified_checksum() {
    #[track_caller]
    fn check<T: Value>(value: T, expected: u64) {
        let (bytes, written) = write_checked_postcard(&value, Vec::new(), usize::MAX).unwrap();
        let (read, hashed) = take_checked_postcard::<T>(&mut &bytes[..], usize::MAX).unwrap();
        assert_eq!((read, written.raw(), hashed.raw()), (value, expected, expected));
    }
    check((), 1);
    check(7_u32, 0x66a6_9c4c_46ce_06ad);
    check(Id(7), 0x66a6_9c4c_46ce_06ad);
    check((true, 1_i8, 1_i64, 1_f32, 1_f64, 'c', String::new(), 1_u8), 0xdcf7_3869_aaf1_35ad);
    check(vec![Some(1_u16), None], 0x35e1_4b70_9c04_5d97);
    check(BTreeMap::from([("k".to_owned(), 1_i32)]), 0xe0e2_f84a_f879_98b5);
    check(PAY, 0x4dce_ec4f_de69_ace5);
    check(Op::Delete(7), 0xfde5_2c40_4664_45bb);
    check(Long::Go { eight_ch: 1, a_name_of_nineteen_: true }, 0x148c_66da_e632_3a09);
}

#[test]
fn a_variant_that_has_moved_or_has_another_name_is_refused() {
    is_refused::<Op>(Inserted::Get(7));
    is_refused::<Inserted>(Op::Get(7));
    is_refused::<Reordered>(Op::Get(7));
    is_refused::<Vec<Reordered>>(vec![Op::Get(1), Op::Delete(2)]);
    is_refused::<Renamed>(Op::Get(7));
    is_refused::<Skipping>(Skipping::Get(7));
}

/// The third name of `Aliased` is `Get`, but its third variant is `Delete`.
#[test]
fn an_alias_does_not_let_one_variant_run_as_another() {
    arrives(AliasedInserted::Get(7), Aliased::Get(7));
}

#[test]
fn fields_that_are_swapped_replaced_or_left_out_are_refused() {
    is_refused::<Swapped>(PAY);
    is_refused::<Replaced>(PAY);
    is_refused::<Source>(PAY);
    is_refused::<(Swapped, Pay)>((PAY, SWAPPED));
    is_refused::<Option<Swapped>>(Some(PAY));
    is_refused::<Vec<Swapped>>(vec![PAY; 256]);
    is_refused::<BTreeMap<u8, Swapped>>(BTreeMap::from([(1_u8, PAY)]));
    is_refused::<MoveSwapped>(Move::Go { from: 1, to: 2 });
    is_refused::<Sparse>(Sparse { first: None, second: Some(0) });
}

#[test]
fn a_number_of_another_kind_is_refused() {
    is_refused::<i32>(7_u32);
    is_refused::<i8>(200_u8);
    is_refused::<(i32, u32)>((1_u32, 2_i32));
    is_refused::<BTreeMap<i32, u32>>(BTreeMap::from([(1_u32, 2_i32)]));
}

#[test]
fn a_change_that_keeps_the_meaning_of_the_bytes_passes() {
    arrives(Appended::Get(7), Op::Get(7));
    arrives(Op::Get(7), NameKept::Fetch(7));
    arrives(None::<Pay>, None::<Swapped>);
    arrives(300_u32, 300_u64);
    arrives(7_u32, Id(7));
    arrives("hi", Bytes::from("hi"));
    arrives(b"hi".to_vec(), Bytes::from("hi"));
}

#[test]
fn a_type_that_has_not_changed_passes() {
    #[track_caller]
    fn same<T: Value + Clone>(value: T) {
        arrives(value.clone(), value);
    }
    same(HashMap::<_, _>::from_iter((0..500).map(|n| (n, if n % 3 == 0 { Op::Get(n) } else { Op::Delete(n) }))));
    same(HashSet::<_>::from_iter((0..500_u32).map(|n| (n % 7 > 0).then_some(n))));
    same(Source { source: 1, to: 2 });
    same(vec![Aliased::Ping, Aliased::Get(1), Aliased::Delete(2)]);
    same(Cached { id: 1, cache: 0 });
    same(["127.0.0.1:1", "[::1]:2"].map(|text| text.parse::<SocketAddr>().unwrap()));
    same((Duration::from_millis(1_500), Ok::<u32, String>(1), 1..2, [1_u8; 32]));
    arrives(Distinct(vec![1, 1]), Distinct(vec![1]));
}

#[test]
fn a_value_that_empties_itself_when_it_is_encoded_arrives_whole() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Draining(RefCell<Vec<u32>>);
    impl Serialize for Draining {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            self.0.take().serialize(serializer)
        }
    }
    // The alias makes the receiver encode the value too.
    let value = || (Source { source: 1, to: 2 }, Draining(RefCell::new(vec![1, 2])));
    arrives(value(), value());
}

#[test]
fn an_alias_beside_a_conversion_that_changes_the_shape_needs_the_unchecked_encoding() {
    is_refused::<(Source, Distinct)>((Source { source: 1, to: 2 }, Distinct(vec![1, 1])));
    let (bytes, checksum) = Encoding::Postcard.encode(&PAY, Vec::new()).unwrap();
    assert_eq!(Encoding::UncheckedPostcard.decode_checked(&bytes, checksum).ok(), Some(Replaced { from: 1, fee: 2 }));
}
