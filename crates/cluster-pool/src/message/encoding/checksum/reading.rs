//! Adds up the checksum while a value is decoded, from what its type asks of the decoder. It relies on postcard, which
//! reads structs as sequences, and variants as numbers.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, IntoDeserializer, Visitor};

use super::{BOOL, CHAR, F32, F64, I8, KEY, LIST, MAP, Name, OPTION, Place, SIGNED, UNSIGNED, UNSURE};

/// A deserializer, a seed, or the access to a map or a variant, at a place. It passes everything on.
pub(in crate::message::encoding) struct Hashed<'a, T>(pub T, pub Place<'a>);

/// The visitor of a compound, or the access to its parts.
struct Parts<'a, T, L> {
    inner: T,
    place: Place<'a>,
    layout: L,
    read: usize,
}

impl<'a, T, L> Parts<'a, T, L> {
    #[inline(always)]
    const fn new(inner: T, place: Place<'a>, layout: L) -> Self {
        Self { inner, place, layout, read: 0 }
    }
}

/// How the parts of a compound are told apart. It is a type, so that a list pays for no test at each element.
trait Layout: Copy {
    const HAS_POSITIONS: bool;

    /// The names of its fields or variants, if it has any.
    #[inline(always)]
    fn names(self) -> Option<&'static [Name]> {
        None
    }
}

#[derive(Clone, Copy)]
struct Alike;

impl Layout for Alike {
    const HAS_POSITIONS: bool = false;
}

#[derive(Clone, Copy)]
struct Numbered;

impl Layout for Numbered {
    const HAS_POSITIONS: bool = true;
}

#[derive(Clone, Copy)]
struct Named(&'static [Name]);

impl Layout for Named {
    const HAS_POSITIONS: bool = true;

    #[inline(always)]
    fn names(self) -> Option<&'static [Name]> {
        Some(self.0)
    }
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for Hashed<'_, T> {
    type Value = T::Value;

    #[inline(always)]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<T::Value, D::Error> {
        self.0.deserialize(Hashed(deserializer, self.1))
    }
}

/// Passes methods of `Deserializer` on: those without a nested value, with their kind if they have one, and those of
/// compounds, with their layout and the place of their parts.
macro_rules! forward {
    (plain: $($name:ident($($arg:ident: $ty:ty)?) $($kind:ident)?,)*) => {$(
        #[inline(always)]
        fn $name<V: Visitor<'de>>(self, $($arg: $ty,)? visitor: V) -> Result<V::Value, D::Error> {
            $(self.1.note($kind);)?
            self.0.$name($($arg,)? visitor)
        }
    )*};
    (compound: $($name:ident($($arg:ident: $ty:ty),*) $layout:expr, |$here:ident| $inside:expr;)*) => {$(
        #[inline(always)]
        fn $name<V: Visitor<'de>>(self, $($arg: $ty,)* visitor: V) -> Result<V::Value, D::Error> {
            let $here = self.1;
            self.0.$name($($arg,)* Parts::new(visitor, $inside, $layout))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Hashed<'_, D> {
    type Error = D::Error;

    forward! { plain:
        deserialize_any(), deserialize_ignored_any(), deserialize_identifier(),
        deserialize_u8(), deserialize_unit(), deserialize_unit_struct(name: Name),
        deserialize_bool() BOOL, deserialize_i8() I8, deserialize_char() CHAR,
        deserialize_i16() SIGNED, deserialize_i32() SIGNED, deserialize_i64() SIGNED, deserialize_i128() SIGNED,
        deserialize_u16() UNSIGNED, deserialize_u32() UNSIGNED, deserialize_u64() UNSIGNED, deserialize_u128() UNSIGNED,
        deserialize_f32() F32, deserialize_f64() F64,
        deserialize_str() LIST, deserialize_string() LIST, deserialize_bytes() LIST, deserialize_byte_buf() LIST,
    }

    forward! { compound:
        deserialize_option() Alike, |here| here.note(OPTION);
        deserialize_seq() Alike, |here| here.note(LIST);
        deserialize_map() Alike, |here| here.note(MAP);
        deserialize_newtype_struct(name: Name) Alike, |here| here;
        deserialize_tuple(len: usize) Numbered, |here| here;
        deserialize_tuple_struct(name: Name, len: usize) Numbered, |here| here;
        deserialize_struct(name: Name, fields: &'static [Name]) Named(fields), |here| here.note_fields(fields);
        deserialize_enum(name: Name, variants: &'static [Name]) Named(variants), |here| here;
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, V: Visitor<'de>, L: Layout> Visitor<'de> for Parts<'_, V, L> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    #[inline(always)]
    fn visit_none<E: de::Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    #[inline(always)]
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(Hashed(deserializer, self.place))
    }

    #[inline(always)]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(Hashed(deserializer, self.place))
    }

    #[inline(always)]
    fn visit_seq<A: de::SeqAccess<'de>>(self, parts: A) -> Result<V::Value, A::Error> {
        let mut parts = Parts::new(parts, self.place, self.layout);
        let value = self.inner.visit_seq(&mut parts);
        // There are more names than fields if some are aliases, and then their positions mean nothing.
        if self.layout.names().is_some_and(|names| names.len() != parts.read) {
            self.place.note(UNSURE);
        }
        value
    }

    #[inline(always)]
    fn visit_map<A: de::MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(Hashed(entries, self.place))
    }

    #[inline(always)]
    fn visit_enum<A: de::EnumAccess<'de>>(self, choice: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(Parts::new(choice, self.place, self.layout))
    }
}

impl<'de, A: de::SeqAccess<'de>, L: Layout> de::SeqAccess<'de> for Parts<'_, A, L> {
    type Error = A::Error;

    #[inline(always)]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let place = if L::HAS_POSITIONS { self.place.field(self.read) } else { self.place };
        self.read += 1;
        self.inner.next_element_seed(Hashed(seed, place))
    }

    #[inline(always)]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: de::MapAccess<'de>> de::MapAccess<'de> for Hashed<'_, A> {
    type Error = A::Error;

    #[inline(always)]
    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        self.0.next_key_seed(Hashed(seed, self.1.step(KEY)))
    }

    #[inline(always)]
    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.0.next_value_seed(Hashed(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, 'a, A: de::EnumAccess<'de>, L: Layout> de::EnumAccess<'de> for Parts<'a, A, L> {
    type Error = A::Error;
    type Variant = Hashed<'a, A::Variant>;

    /// Chooses the variant by the name that it hashes. By number, an alias would let the two disagree.
    #[inline(always)]
    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self::Variant), A::Error> {
        let (index, contents) = self.inner.variant::<u32>()?;
        let Some(&name) = self.layout.names().and_then(|names| names.get(index as usize)) else {
            return Err(de::Error::custom("unknown variant"));
        };
        let chosen = seed.deserialize(IntoDeserializer::<A::Error>::into_deserializer(name))?;
        Ok((chosen, Hashed(contents, self.place.note_variant(index, name))))
    }
}

impl<'de, A: de::VariantAccess<'de>> de::VariantAccess<'de> for Hashed<'_, A> {
    type Error = A::Error;

    #[inline(always)]
    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    #[inline(always)]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        self.0.newtype_variant_seed(Hashed(seed, self.1))
    }

    #[inline(always)]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.0.tuple_variant(len, Parts::new(visitor, self.1, Numbered))
    }

    #[inline(always)]
    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [Name], visitor: V) -> Result<V::Value, A::Error> {
        self.0.struct_variant(fields, Parts::new(visitor, self.1.note_fields(fields), Named(fields)))
    }
}
