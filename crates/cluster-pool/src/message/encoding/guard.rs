//! Stands between a value and its encoder, and refuses what the encoder would change in silence or could not survive.

use std::fmt::{Display, Write as _};

use serde::ser::{self, Serialize, Serializer};

use super::stack::{Floor, TOO_DEEP};

const AMBIGUOUS: &str =
    "MessagePack would deliver `Some(None)`, `Some(())` or `Some(Value::Null)` as `None`: use an enum";

/// What is checked at each nested value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Guard {
    pub(super) floor: Floor,
    pub(super) nil: Nil,
}

/// MessagePack writes `None` and `()` as nil, and a `Some` as its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Nil {
    Anywhere,
    /// Anywhere but as the content of a `Some`.
    Unambiguous,
    /// The present value is such a content.
    Refused,
}

impl Guard {
    /// For the content of a `Some`.
    #[inline]
    fn in_some(self) -> Self {
        if self.nil == Nil::Anywhere { self } else { Self { nil: Nil::Refused, ..self } }
    }

    /// For the parts of a value that writes bytes of its own.
    #[inline]
    fn in_compound(self) -> Self {
        if self.nil == Nil::Refused { Self { nil: Nil::Unambiguous, ..self } } else { self }
    }

    #[inline]
    fn check_nil<E: ser::Error>(self) -> Result<(), E> {
        if self.nil == Nil::Refused { Err(E::custom(AMBIGUOUS)) } else { Ok(()) }
    }
}

/// A value, a serializer or one of its compounds, which applies its guard to each value inside it.
pub(super) struct Guarded<T>(pub(super) T, pub(super) Guard);

impl<T: Serialize + ?Sized> Serialize for Guarded<&T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.1.floor.is_reached() {
            return Err(ser::Error::custom(TOO_DEEP));
        }
        self.0.serialize(Guarded(serializer, self.1))
    }
}

/// The text for `collect_str`. If `Display` fails, postcard writes the text so far, and serde's default panics.
pub(super) fn text_of<E: ser::Error>(value: &(impl Display + ?Sized)) -> Result<String, E> {
    let mut text = String::new();
    write!(text, "{value}").map_err(|std::fmt::Error| E::custom("a field's `Display` has failed"))?;
    Ok(text)
}

/// Passes methods of `Serializer` on: those without a nested value, and those with a compound as their result.
macro_rules! forward {
    (plain: $($name:ident($($arg:ident: $ty:ty),*))*) => {$(
        #[inline]
        fn $name(self, $($arg: $ty),*) -> Result<S::Ok, S::Error> {
            self.0.$name($($arg),*)
        }
    )*};
    (compound: $($name:ident($($arg:ident: $ty:ty),*) -> $compound:ident)*) => {$(
        type $compound = Guarded<S::$compound>;

        #[inline]
        fn $name(self, $($arg: $ty),*) -> Result<Self::$compound, S::Error> {
            Ok(Guarded(self.0.$name($($arg),*)?, self.1.in_compound()))
        }
    )*};
}

type Name = &'static str;

impl<S: Serializer> Serializer for Guarded<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    forward! { plain:
        serialize_bool(value: bool) serialize_char(value: char) serialize_str(value: &str) serialize_bytes(value: &[u8])
        serialize_i8(value: i8) serialize_i16(value: i16) serialize_i32(value: i32) serialize_i64(value: i64)
        serialize_u8(value: u8) serialize_u16(value: u16) serialize_u32(value: u32) serialize_u64(value: u64)
        serialize_i128(value: i128) serialize_u128(value: u128) serialize_f32(value: f32) serialize_f64(value: f64)
        serialize_unit_struct(name: Name)
        serialize_unit_variant(name: Name, index: u32, variant: Name)
    }

    #[inline]
    fn serialize_none(self) -> Result<S::Ok, S::Error> {
        self.1.check_nil()?;
        self.0.serialize_none()
    }

    #[inline]
    fn serialize_unit(self) -> Result<S::Ok, S::Error> {
        self.1.check_nil()?;
        self.0.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_some(&Guarded(value, self.1.in_some()))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_struct(name, &Guarded(value, self.1))
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_variant(name, index, variant, &Guarded(value, self.1.in_compound()))
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.serialize_str(&text_of(value)?)
    }

    forward! { compound:
        serialize_seq(len: Option<usize>) -> SerializeSeq
        serialize_tuple(len: usize) -> SerializeTuple
        serialize_tuple_struct(name: Name, len: usize) -> SerializeTupleStruct
        serialize_tuple_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeTupleVariant
        serialize_map(len: Option<usize>) -> SerializeMap
        serialize_struct(name: Name, len: usize) -> SerializeStruct
        serialize_struct_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeStructVariant
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! compounds {
    ($($compound:ident: $($name:ident($($arg:ident: $ty:ty)?))+;)*) => {$(
        impl<C: ser::$compound> ser::$compound for Guarded<C> {
            type Ok = C::Ok;
            type Error = C::Error;

            $(
                #[inline]
                fn $name<T: Serialize + ?Sized>(&mut self, $($arg: $ty,)? value: &T) -> Result<(), C::Error> {
                    self.0.$name($($arg,)? &Guarded(value, self.1))
                }
            )+

            #[inline]
            fn end(self) -> Result<C::Ok, C::Error> {
                self.0.end()
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(key: Name);
    SerializeStructVariant: serialize_field(key: Name);
}
