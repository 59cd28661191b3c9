//! A MessagePack value as a hash tree (Merkle tree), so that comparing two parts of any size takes one step.
//!
//! Two nodes have equal digests if they have the same types and contents. The order of a map or a set must not enter a
//! digest, because a `HashMap` has another order each time that it is decoded.
//!
//! A node's `Shape` says what the bytes do not: the Rust type and variant (`label`), whether a list is a set, and which
//! fields were skipped. `Shaped` has one for each list and map in pre-order. Any node without one gets a blank shape.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::Range;
use std::slice::Chunks;

use bytes::Bytes;
use rmpv::Value;

use super::shape::{Shape, Shaped};

/// The nodes of a tree are numbered in the order of their bytes.
pub(super) type NodeId = usize;

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) kind: Kind,
    /// A list's elements, or a map's keys and values in turn.
    pub(super) children: Vec<Self>,
    pub(super) shape: Shape,
    pub(super) digest: u64,
}

#[derive(PartialEq)]
pub(super) enum Kind {
    Scalar(Value),
    List,
    /// Structs and variants are maps too.
    Map,
}

pub(super) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

pub(crate) fn write(value: &Value) -> Bytes {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, value).expect("a vector takes all bytes");
    bytes.into()
}

impl Node {
    pub(super) fn new(Shaped { bytes, shapes }: Shaped) -> Option<Self> {
        Some(Self::build(rmpv::decode::read_value(&mut &*bytes).ok()?, &mut shapes.into_iter(), &mut 0))
    }

    /// Parses what another release has written, whose types this program cannot know.
    pub(super) fn without_shapes(mut bytes: &[u8]) -> Option<Self> {
        Some(Self::build(rmpv::decode::read_value(&mut bytes).ok()?, &mut std::iter::empty(), &mut 0))
    }

    fn build(value: Value, shapes: &mut dyn Iterator<Item = Shape>, next_id: &mut NodeId) -> Self {
        let id = *next_id;
        *next_id += 1;
        let (kind, children, shape) = match value {
            Value::Array(items) => (Kind::List, items, shapes.next()),
            Value::Map(entries) => (Kind::Map, entries.into_iter().flat_map(<[_; 2]>::from).collect(), shapes.next()),
            scalar => (Kind::Scalar(scalar), Vec::new(), None),
        };
        let children = children.into_iter().map(|child| Self::build(child, shapes, next_id)).collect();
        let node = Self { id, kind, children, shape: shape.unwrap_or_default(), digest: 0 };
        Self { digest: node.compute_digest(), ..node }
    }

    fn compute_digest(&self) -> u64 {
        let in_order = |nodes: &[Self]| nodes.iter().fold(0, |digest, node| hash((digest, node.digest)));
        let content = match &self.kind {
            Kind::Scalar(Value::String(text)) => return hash(("text", text.as_bytes())),
            Kind::Scalar(scalar) => return hash(write(scalar)),
            _ if self.is_keyed() => self.members().map(in_order).fold(0, u64::wrapping_add),
            _ => in_order(&self.children),
        };
        hash((self.kind == Kind::Map, &self.shape.label, content))
    }

    /// The ids of this node and of all nodes inside it.
    pub(super) fn ids(&self) -> Range<NodeId> {
        self.id..self.children.last().map_or(self.id + 1, |last| last.ids().end)
    }

    pub(super) const fn is_scalar(&self) -> bool {
        matches!(self.kind, Kind::Scalar(_))
    }

    /// Whether a member is identified by its first node, as in a map or a set, and not by its index.
    pub(super) fn is_keyed(&self) -> bool {
        self.kind == Kind::Map || self.shape.is_set
    }

    /// A *member* is a key with its value, or an element alone.
    pub(super) fn members(&self) -> Chunks<'_, Self> {
        self.children.chunks(if self.kind == Kind::Map { 2 } else { 1 })
    }

    /// A map's keys with their values. Other nodes have none.
    pub(super) fn entries(&self) -> &[[Self; 2]] {
        if self.kind == Kind::Map { self.children.as_chunks().0 } else { &[] }
    }

    pub(super) fn get(&self, key: &Self) -> Option<&Self> {
        self.entries().iter().find(|[other, _]| other.digest == key.digest).map(|[_, value]| value)
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Kind::Scalar(scalar) = &self.kind { scalar.as_str() } else { None }
    }

    /// Whether the value is nil, false, zero or empty.
    pub(super) fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Scalar(Value::Nil | Value::Boolean(false)) => true,
            Kind::Scalar(other) => other.as_f64() == Some(0.0) || other.as_slice().is_some_and(<[u8]>::is_empty),
            Kind::List | Kind::Map => self.children.is_empty(),
        }
    }

    pub(super) fn to_value(&self) -> Value {
        self.with_children(self.children.iter().map(Self::to_value).collect())
    }

    /// A value of this node's kind, with other children.
    pub(super) fn with_children(&self, children: Vec<Value>) -> Value {
        match &self.kind {
            Kind::Scalar(scalar) => scalar.clone(),
            Kind::List => Value::Array(children),
            Kind::Map => {
                let mut children = children.into_iter();
                Value::Map(std::iter::from_fn(|| children.next().zip(children.next())).collect())
            }
        }
    }
}
