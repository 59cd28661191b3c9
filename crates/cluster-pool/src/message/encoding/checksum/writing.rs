//! Adds up the checksum while a value is encoded. Each method must note what its counterpart in `reading` notes.

use std::fmt::Display;

use serde::ser::{self, Serialize, Serializer};

use super::{BOOL, CHAR, F32, F64, I8, KEY, LIST, MAP, Name, OPTION, Place, SIGNED, UNSIGNED, label};
use crate::message::encoding::guard::text_of;

/// A value or a serializer at a place, which passes everything on.
pub(in crate::message::encoding) struct Hashed<'a, T>(pub T, pub Place<'a>);

impl<T: Serialize + ?Sized> Serialize for Hashed<'_, &T> {
    #[inline(always)]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Hashed(serializer, self.1))
    }
}

/// Passes methods of `Serializer` on: those without a nested value, with their kind if they have one, and those with a
/// compound as their result, with the place of its parts.
macro_rules! forward {
    (plain: $($name:ident($($arg:ident: $ty:ty)?) $($kind:ident)?,)*) => {$(
        #[inline(always)]
        fn $name(self, $($arg: $ty)?) -> Result<S::Ok, S::Error> {
            $(self.1.note($kind);)?
            self.0.$name($($arg)?)
        }
    )*};
    (compound: $($name:ident($($arg:ident: $ty:ty),*) -> $compound:ident |$here:ident| $inside:expr;)*) => {$(
        type $compound = Parts<'a, S::$compound>;

        #[inline(always)]
        fn $name(self, $($arg: $ty),*) -> Result<Self::$compound, S::Error> {
            let $here = self.1;
            Ok(Parts { compound: self.0.$name($($arg),*)?, place: $inside, written: 0, labels: 0 })
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Hashed<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    forward! { plain:
        serialize_u8(value: u8), serialize_unit(), serialize_unit_struct(name: Name), serialize_none() OPTION,
        serialize_bool(value: bool) BOOL, serialize_i8(value: i8) I8, serialize_char(value: char) CHAR,
        serialize_i16(value: i16) SIGNED, serialize_i32(value: i32) SIGNED,
        serialize_i64(value: i64) SIGNED, serialize_i128(value: i128) SIGNED,
        serialize_u16(value: u16) UNSIGNED, serialize_u32(value: u32) UNSIGNED,
        serialize_u64(value: u64) UNSIGNED, serialize_u128(value: u128) UNSIGNED,
        serialize_f32(value: f32) F32, serialize_f64(value: f64) F64,
        serialize_str(value: &str) LIST, serialize_bytes(value: &[u8]) LIST,
    }

    forward! { compound:
        serialize_seq(len: Option<usize>) -> SerializeSeq |here| here.note(LIST);
        serialize_map(len: Option<usize>) -> SerializeMap |here| here.note(MAP);
        serialize_tuple(len: usize) -> SerializeTuple |here| here;
        serialize_tuple_struct(name: Name, len: usize) -> SerializeTupleStruct |here| here;
        serialize_struct(name: Name, len: usize) -> SerializeStruct |here| here;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeTupleVariant
            |here| here.note_variant(index, variant);
        serialize_struct_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeStructVariant
            |here| here.note_variant(index, variant);
    }

    #[inline(always)]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_some(&Hashed(value, self.1.note(OPTION)))
    }

    #[inline(always)]
    fn serialize_unit_variant(self, name: Name, index: u32, variant: Name) -> Result<S::Ok, S::Error> {
        self.1.note_variant(index, variant);
        self.0.serialize_unit_variant(name, index, variant)
    }

    #[inline(always)]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_struct(name, &Hashed(value, self.1))
    }

    #[inline(always)]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_variant(name, index, variant, &Hashed(value, self.1.note_variant(index, variant)))
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.serialize_str(&text_of(value)?)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// A compound that is being written.
pub(in crate::message::encoding) struct Parts<'a, C> {
    compound: C,
    place: Place<'a>,
    written: usize,
    /// The sum of the labels of its fields so far.
    labels: u64,
}

/// Each method names the place of its part.
macro_rules! compounds {
    ($($compound:ident: $($name:ident($($key:ident)?) |$here:ident, $index:ident| $part:expr),+;)*) => {$(
        impl<C: ser::$compound> ser::$compound for Parts<'_, C> {
            type Ok = C::Ok;
            type Error = C::Error;

            $(
                #[inline(always)]
                fn $name<T: Serialize + ?Sized>(&mut self, $($key: Name,)? value: &T) -> Result<(), C::Error> {
                    let ($here, $index) = (self.place, self.written);
                    self.written += 1;
                    $(self.labels = self.labels.wrapping_add(label($index, $key));)?
                    self.compound.$name($($key,)? &Hashed(value, $part))
                }
            )+

            #[inline(always)]
            fn end(self) -> Result<C::Ok, C::Error> {
                self.place.note_labels(self.labels);
                self.compound.end()
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element() |here, _index| here;
    SerializeMap: serialize_key() |here, _index| here.step(KEY), serialize_value() |here, _index| here;
    SerializeTuple: serialize_element() |here, index| here.field(index);
    SerializeTupleStruct: serialize_field() |here, index| here.field(index);
    SerializeTupleVariant: serialize_field() |here, index| here.field(index);
    SerializeStruct: serialize_field(key) |here, index| here.field(index);
    SerializeStructVariant: serialize_field(key) |here, index| here.field(index);
}
