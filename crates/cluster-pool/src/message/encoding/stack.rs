//! Stops an encoder or a decoder before a deeply nested value overflows the stack, which would end the process.
//!
//! Counting levels would refuse values that fit, because types differ tenfold in what a level takes. So a [`Floor`]
//! compares the address of a local variable with that at the start. postcard reads or writes a byte at each level, and
//! is checked there. MessagePack's encoder may buffer whole levels, so it is checked at each nested value instead.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use postcard::{UnexpectedEnd, de_flavors, ser_flavors};
use serde::ser::{self, Serialize, Serializer};

/// Seven eighths of the stack of one of tokio's threads. The rest is for the callers.
static BUDGET: AtomicUsize = AtomicUsize::new(1_792 << 10);

/// Why a flavor stops postcard.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stop {
    #[error("the stack budget is used up")]
    TooDeep,
    #[error("the input has ended")]
    End,
}

pub(super) fn budget() -> usize {
    BUDGET.load(Ordering::Relaxed)
}

pub(super) fn set_budget(bytes: usize) {
    BUDGET.store(bytes, Ordering::Relaxed);
}

/// Why a value is refused that needs more than so many bytes.
pub(super) fn too_deep(budget: usize) -> String {
    format!(
        "it is nested so deeply that it needs more than {} KiB of stack: use a list instead of a chain",
        budget >> 10
    )
}

/// The lowest address that the stack may reach. It grows downwards on every supported system.
#[derive(Debug, Clone, Copy)]
pub(super) struct Floor(usize);

impl Floor {
    #[inline]
    pub(super) fn below_here(budget: usize) -> Self {
        Self(stack_address().saturating_sub(budget))
    }

    #[inline]
    fn is_reached(self) -> bool {
        stack_address() < self.0
    }
}

#[inline]
fn stack_address() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

/// postcard's input.
pub(super) struct Input<'de>(pub(super) de_flavors::Slice<'de>, pub(super) Floor);

impl<'de> de_flavors::Flavor<'de> for Input<'de> {
    type Remainder = &'de [u8];
    type PopError = Stop;
    type FinalizeError = Infallible;

    #[inline]
    fn pop(&mut self) -> Result<u8, Stop> {
        if self.1.is_reached() { Err(Stop::TooDeep) } else { self.0.pop().map_err(|UnexpectedEnd| Stop::End) }
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }

    #[inline]
    fn try_take_n(&mut self, len: usize) -> Result<&'de [u8], Stop> {
        self.0.try_take_n(len).map_err(|UnexpectedEnd| Stop::End)
    }

    fn finalize(self) -> Result<&'de [u8], Infallible> {
        self.0.finalize()
    }
}

/// postcard's output.
pub(super) struct Output(pub(super) Vec<u8>, pub(super) Floor);

impl ser_flavors::Flavor for Output {
    type Output = Vec<u8>;
    type PushError = Stop;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Stop> {
        if self.1.is_reached() {
            return Err(Stop::TooDeep);
        }
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        if self.1.is_reached() {
            return Err(Stop::TooDeep);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<Vec<u8>, Infallible> {
        Ok(self.0)
    }
}

/// A value, a serializer or one of its compounds, which checks the floor at each value inside it.
pub(super) struct Guarded<T>(pub(super) T, pub(super) Floor);

impl<T: Serialize + ?Sized> Serialize for Guarded<&T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.1.is_reached() {
            return Err(ser::Error::custom(too_deep(budget())));
        }
        self.0.serialize(Guarded(serializer, self.1))
    }
}

/// Passes methods of `Serializer` on: those without a nested value, with one, and with a compound as their result.
macro_rules! forward {
    (plain: $($name:ident($($arg:ident: $ty:ty),*))*) => {$(
        #[inline]
        fn $name(self, $($arg: $ty),*) -> Result<S::Ok, S::Error> {
            self.0.$name($($arg),*)
        }
    )*};
    (nested: $($name:ident($($arg:ident: $ty:ty),*))*) => {$(
        #[inline]
        fn $name<T: Serialize + ?Sized>(self, $($arg: $ty,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$name($($arg,)* &Guarded(value, self.1))
        }
    )*};
    (compound: $($name:ident($($arg:ident: $ty:ty),*) -> $compound:ident)*) => {$(
        type $compound = Guarded<S::$compound>;

        #[inline]
        fn $name(self, $($arg: $ty),*) -> Result<Self::$compound, S::Error> {
            Ok(Guarded(self.0.$name($($arg),*)?, self.1))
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
        serialize_none() serialize_unit() serialize_unit_struct(name: Name)
        serialize_unit_variant(name: Name, index: u32, variant: Name)
    }

    forward! { nested:
        serialize_some()
        serialize_newtype_struct(name: Name)
        serialize_newtype_variant(name: Name, index: u32, variant: Name)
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
