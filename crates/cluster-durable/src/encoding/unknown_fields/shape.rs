//! Reflection through serde: a serializer that writes nothing, and records what MessagePack leaves out.
//!
//! In bytes, a variant looks like a map's entry, a tag like a text field, and a set like a list. A *shape* says which
//! type has written one list or map. The recorder must yield exactly one shape for each list and map that `rmp_serde`
//! writes, in the same order. Where serde's data model makes no difference either, the name of the Rust type decides,
//! and the tests of variants and sets fail if such a name changes.

use std::any::{type_name, type_name_of_val};
use std::fmt::Error;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer, ser};

use crate::encoding::format;

/// `rmp_serde` writes a newtype of this name as an extension, which is neither a list nor a map.
pub(super) const EXTENSION: &str = "_ExtStruct";

#[derive(Debug, Default)]
pub(crate) struct Shape {
    pub(super) label: Label,
    /// Whether the order of a list's elements means nothing.
    pub(super) is_set: bool,
    /// Whether it is a `HashMap` or a `HashSet` with the default hasher, whose order varies.
    pub(crate) is_hashed: bool,
    /// The fields that `skip_serializing_if` has left out. Serde does not name them in a struct that flattens a field.
    pub(super) skipped: Vec<&'static str>,
}

/// An unknown field stays at its path only if the struct there has the same label as before.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Label {
    /// The name of the struct or enum. Collections have none, and neither has a struct that flattens a field.
    name: &'static str,
    /// The variant, if the map holds only that variant's own fields.
    pub(super) variant: Option<String>,
}

/// A value in MessagePack, with the shapes of its lists and maps.
pub(crate) struct Shaped {
    pub(super) bytes: Bytes,
    pub(super) shapes: Vec<Shape>,
}

/// Decodes a value and encodes it again. Code that is compiled only once knows the user's type by this pointer alone.
pub(crate) type RoundTrip = fn(&[u8]) -> Option<Shaped>;

pub(crate) fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Shaped> {
    encode(&format::decode::<T>("", bytes).ok()?)
}

pub(crate) fn encode(value: &impl Serialize) -> Option<Shaped> {
    Some(Shaped { bytes: format::encode("", value, usize::MAX).ok()?, shapes: of(value)? })
}

/// The shapes of a value's lists and maps, in the order of their bytes.
pub(crate) fn of(value: &impl Serialize) -> Option<Vec<Shape>> {
    let mut recorder = Recorder { innermost_type: type_name_of_val(value), ..Recorder::default() };
    value.serialize(&mut recorder).ok().map(|()| recorder.shapes)
}

#[derive(Default)]
struct Recorder {
    shapes: Vec<Shape>,
    /// The index of the shape that contains the value being serialized.
    parent: usize,
    /// The Rust type of the value being serialized, or no text for a map's key.
    rust_type: &'static str,
    /// The last variant's name or map's key, since a flattened enum writes the former as the latter.
    last_name: String,
    /// The last tag of an adjacently tagged enum.
    last_tag: &'static str,
    /// Unlike `rust_type`, this type is also known for the root, and inside a newtype.
    innermost_type: &'static str,
    /// Whether the next value is the first field of a struct that is named after the Rust type which writes it. A
    /// tagged enum writes its own fields under its own name, and a struct that it wraps under the struct's name.
    may_be_own_tag: bool,
}

/// A list or a map whose children are being serialized.
struct Container<'a> {
    recorder: &'a mut Recorder,
    index: usize,
    /// The first child takes this flag for `Recorder::may_be_own_tag`.
    has_own_name: bool,
}

/// The name of a type without its module, its parameters, and the standard library's wrappers such as `Box`.
fn bare_name(rust_type: &str) -> Option<&str> {
    let mut paths = rust_type.split(['&', '<', '>', ',', ' ']).filter(|path| path.contains("::"));
    let path = paths.find(|path| !matches!(path.split("::").next(), Some("core" | "alloc" | "std")))?;
    path.rsplit("::").next()
}

/// The name of a type without its parameters.
fn outer_type(rust_type: &str) -> &str {
    rust_type.split('<').next().unwrap_or_default()
}

/// The name of a type leaves out parameters that have their defaults. A collection with a hasher of its own may have a
/// fixed order, whose bytes are part of the stored receipts.
fn parameter_count(rust_type: &str) -> usize {
    let mut depth = 0_usize;
    let mut count = 1;
    for character in rust_type.chars() {
        match character {
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth = depth.saturating_sub(1),
            ',' if depth == 1 => count += 1,
            _ => {}
        }
    }
    count
}

impl Recorder {
    fn open(&mut self, name: &'static str, variant: Option<&str>) -> Container<'_> {
        let label = Label { name, variant: variant.map(str::to_owned) };
        self.shapes.push(Shape { label, ..Shape::default() });
        Container { index: self.shapes.len() - 1, recorder: self, has_own_name: false }
    }

    /// A variant is written as a map from its name to its content, so it has two shapes.
    fn open_variant(&mut self, name: &'static str, variant: &str) -> Container<'_> {
        self.open(name, None);
        self.open(name, Some(variant))
    }

    fn open_collection(&mut self, rust_type: &str) -> Container<'_> {
        let outer_type = outer_type(rust_type);
        let mut list = self.open("", None);
        list.shape().is_set = outer_type.ends_with("Set") || outer_type.ends_with("::BinaryHeap");
        list.shape().is_hashed = outer_type.ends_with("::HashSet") && parameter_count(rust_type) == 1;
        list
    }
}

impl Container<'_> {
    fn shape(&mut self) -> &mut Shape {
        &mut self.recorder.shapes[self.index]
    }

    fn child(&mut self, rust_type: &'static str) -> &mut Recorder {
        self.recorder.parent = self.index;
        self.recorder.rust_type = rust_type;
        self.recorder.innermost_type = rust_type;
        self.recorder.may_be_own_tag = std::mem::take(&mut self.has_own_name);
        self.recorder
    }
}

macro_rules! ignore_scalars {
    ($($method:ident($($scalar:ty)?))*) => {$(
        fn $method(self $(, _: $scalar)?) -> Result<(), Error> {
            Ok(())
        }
    )*};
}

type Name = &'static str;

impl<'a> Serializer for &'a mut Recorder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Container<'a>;
    type SerializeTuple = Container<'a>;
    type SerializeTupleStruct = Container<'a>;
    type SerializeTupleVariant = Container<'a>;
    type SerializeMap = Container<'a>;
    type SerializeStruct = Container<'a>;
    type SerializeStructVariant = Container<'a>;

    ignore_scalars! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char) serialize_bytes(&[u8])
        serialize_none() serialize_unit()
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        // No field can have the unsized type `str`, so this text is the tag of an internally tagged enum.
        if self.may_be_own_tag && self.rust_type == type_name::<str>() {
            self.shapes[self.parent].label.variant = Some(text.to_owned());
        } else if self.rust_type.is_empty() {
            text.clone_into(&mut self.last_name);
        }
        Ok(())
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result<(), Error> {
        if self.rust_type.ends_with("::AdjacentlyTaggedEnumVariant") {
            self.last_tag = variant;
        }
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    /// A unit struct is written as an empty list.
    fn serialize_unit_struct(self, name: Name) -> Result<(), Error> {
        self.open(name, None);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<(), Error> {
        self.innermost_type = type_name::<T>();
        if name == EXTENSION { Ok(()) } else { value.serialize(self) }
    }

    fn serialize_newtype_variant<T>(self, name: Name, _: u32, variant: Name, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        variant.clone_into(&mut self.last_name);
        value.serialize(self.open(name, None).child(type_name::<T>()))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), Error> {
        let mut list = self.open_collection(type_name::<I>());
        for item in items {
            item.serialize(list.child(type_name::<I::Item>()))?;
        }
        Ok(())
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Result<(), Error> {
        let mut map = self.serialize_map(None)?;
        let rust_type = type_name::<I>();
        map.shape().is_hashed = outer_type(rust_type).ends_with("::HashMap") && parameter_count(rust_type) == 2;
        entries.into_iter().try_for_each(|(key, value)| ser::SerializeMap::serialize_entry(&mut map, &key, &value))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Container<'a>, Error> {
        Ok(self.open_collection(self.rust_type))
    }

    fn serialize_tuple(self, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.open("", None))
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.open(name, None))
    }

    fn serialize_tuple_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.open_variant(name, variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Container<'a>, Error> {
        // If a variant flattens a field, serde's derive writes the variant's own fields through one of these types.
        let variant = if self.rust_type.contains("::__AdjacentlyTagged") {
            Some(self.last_tag.to_owned())
        } else {
            self.rust_type.contains("::__EnumFlatten").then(|| self.last_name.clone())
        };
        Ok(self.open("", variant.as_deref()))
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Container<'a>, Error> {
        let has_own_name = bare_name(self.innermost_type) == Some(name);
        Ok(Container { has_own_name, ..self.open(name, None) })
    }

    fn serialize_struct_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.open_variant(name, variant))
    }
}

/// Serde has a trait for each kind of container. They differ in the method that takes a child, and in a few others.
macro_rules! container {
    ($kind:ident, $method:ident($($name:ty)?) $(, $other:item)?) => {
        impl ser::$kind for Container<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                value.serialize(self.child(type_name::<T>()))
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }

            $($other)?
        }
    };
    ($kind:ident with named fields) => {
        container! { $kind, serialize_field(Name),
            fn skip_field(&mut self, name: Name) -> Result<(), Error> {
                self.shape().skipped.push(name);
                Ok(())
            }
        }
    };
}

container! { SerializeSeq, serialize_element() }
container! { SerializeTuple, serialize_element() }
container! { SerializeTupleStruct, serialize_field() }
container! { SerializeTupleVariant, serialize_field() }
container! { SerializeStruct with named fields }
container! { SerializeStructVariant with named fields }
container! { SerializeMap, serialize_value(),
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        key.serialize(self.child(""))
    }
}
