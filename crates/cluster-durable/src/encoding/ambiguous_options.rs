//! Refuses a value with a `Some` that would come back as `None`.
//!
//! MessagePack writes `None` and `()` as nil, and a `Some` as its content. So a `Some` around a nil is *ambiguous*. A
//! type may still read it back, as one does that omits `None` and takes nil for `Some(None)`. So a value is refused only
//! if its decoded copy has fewer of them.

use std::fmt::Error;

use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer, ser};

use super::format;

/// `bytes` is the value's encoding, which is decoded only if the value has an ambiguous `Some`.
pub(crate) fn check<T: Serialize + DeserializeOwned>(what: &str, value: &T, bytes: &[u8]) -> Result<(), String> {
    let written = count(value);
    if written == 0 || count(&format::decode::<T>(what, bytes)?) >= written {
        return Ok(());
    }
    Err(format!(
        "{what} does not come back as it was: `Some(None)`, `Some(())` or `Some(Value::Null)` would become `None`, so use \
         an enum"
    ))
}

fn count(value: &impl Serialize) -> usize {
    let mut counter = Counter(0);
    // A value that fails here has failed to be encoded before.
    let _ = value.serialize(&mut counter);
    counter.0
}

/// A serializer that writes nothing, and counts each ambiguous `Some`.
struct Counter(usize);

/// Whether a value is written as nil.
type IsNil = bool;

type Name = &'static str;

macro_rules! methods {
    (scalars: $($method:ident($($argument:ty),*))*) => {$(
        fn $method(self $(, _: $argument)*) -> Result<IsNil, Error> {
            Ok(false)
        }
    )*};
    (containers: $($method:ident($($argument:ty),*) -> $kind:ident)*) => {$(
        type $kind = Self;

        fn $method(self $(, _: $argument)*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

impl Serializer for &mut Counter {
    type Ok = IsNil;
    type Error = Error;

    methods! { scalars:
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char) serialize_str(&str)
        serialize_bytes(&[u8]) serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    methods! { containers:
        serialize_seq(Option<usize>) -> SerializeSeq
        serialize_tuple(usize) -> SerializeTuple
        serialize_tuple_struct(Name, usize) -> SerializeTupleStruct
        serialize_tuple_variant(Name, u32, Name, usize) -> SerializeTupleVariant
        serialize_map(Option<usize>) -> SerializeMap
        serialize_struct(Name, usize) -> SerializeStruct
        serialize_struct_variant(Name, u32, Name, usize) -> SerializeStructVariant
    }

    fn serialize_none(self) -> Result<IsNil, Error> {
        Ok(true)
    }

    fn serialize_unit(self) -> Result<IsNil, Error> {
        Ok(true)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<IsNil, Error> {
        let is_nil = value.serialize(&mut *self)?;
        self.0 += usize::from(is_nil);
        Ok(is_nil)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<IsNil, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T>(self, _: Name, _: u32, _: Name, value: &T) -> Result<IsNil, Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self).map(|_| false)
    }
}

/// Serde has a trait for each kind of container. They differ in the methods that take a child.
macro_rules! containers {
    ($($kind:ident { $($method:ident($($name:ty)?))* })*) => {$(
        impl ser::$kind for &mut Counter {
            type Ok = IsNil;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                value.serialize(&mut **self).map(drop)
            })*

            fn end(self) -> Result<IsNil, Error> {
                Ok(false)
            }
        }
    )*};
}

containers! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}
