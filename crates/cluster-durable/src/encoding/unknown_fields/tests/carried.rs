//! `UnknownFields`, and the limits that its documentation states.

use super::*;
use crate::encoding::unknown_fields::carrier::{UnknownFields, without_carried};

#[derive(Default, Serialize, Deserialize)]
struct Beside<A, B = UnknownFields> {
    #[serde(flatten)]
    first: A,
    #[serde(flatten)]
    second: B,
}

type Carrying = Beside<Count>;

#[test]
fn every_kind_of_value_is_carried_with_its_bytes() {
    let values = vec![
        Value::Nil,
        true.into(),
        u64::MAX.into(),
        i64::MIN.into(),
        (-1).into(),
        0.1_f32.into(),
        f64::NAN.into(),
        "é".into(),
        Value::Binary(u128::MAX.to_be_bytes().into()),
        Value::Binary("text".into()),
        Value::Ext(-1, vec![1, 2, 3]),
        Value::Map(vec![(2.into(), Value::Map(vec![])), (Value::Array(vec![]), Value::Nil)]),
    ];
    let stored = tree::write(&Value::Map(vec![("n".into(), 1.into()), ("x".into(), Value::Array(values))]));
    let carrying: Carrying = format::decode("it", &stored).unwrap();
    assert_eq!(bytes(&carrying), stored);
    assert!(!carrying.second.is_empty());
}

#[test]
fn a_carrier_without_fields_changes_no_byte() {
    assert_eq!(bytes(&Carrying::default()), bytes(&Count::default()));
}

#[test]
fn a_carried_field_is_unknown_only_on_demand_even_after_a_panic() {
    let request = json!({ "n": 1, "x": 2 });
    assert_eq!(without_carried(|| used::<Carrying>(&request)), [(1, "x".into())]);
    std::panic::catch_unwind(|| without_carried(|| std::panic::resume_unwind(Box::new(())))).unwrap_err();
    assert_eq!(used::<Carrying>(&request), []);
}

#[test]
fn a_carried_field_below_an_alias_is_not_taken_for_lost() {
    #[derive(Serialize, Deserialize)]
    struct Message {
        #[serde(alias = "old")]
        new: Carrying,
    }
    assert_eq!(used::<Message>(&json!({ "old": { "n": 1, "x": 2 } })), []);
}

#[test]
fn a_carrier_doubles_the_fields_that_a_flattened_neighbour_leaves_to_it() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum Tagged {
        A { n: u32 },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        A { n: u32 },
    }
    fn times_written<T: Serialize + DeserializeOwned>() -> usize {
        bytes(&convert::<T>(&json!({ "t": "A", "n": 1 }))).iter().filter(|byte| **byte == b'n').count()
    }
    assert_eq!(times_written::<Beside<Count>>(), 1);
    assert_eq!(times_written::<Beside<UnknownFields, Count>>(), 2);
    assert_eq!(times_written::<Beside<Carrying>>(), 2);
    assert_eq!(times_written::<Beside<Tagged>>(), 2);
    assert_eq!(times_written::<Beside<Untagged>>(), 2);
    assert_eq!(times_written::<Beside<BTreeMap<String, Json>>>(), 2);
}

#[test]
fn a_carrier_works_neither_with_deny_unknown_fields_nor_in_postcard() {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Strict {
        #[serde(flatten)]
        unknown: UnknownFields,
    }
    assert!(format::decode::<Strict>("it", &bytes(&json!({ "x": 1 }))).is_err());
    assert!(postcard::to_vec(&Carrying::default()).is_err());
}
