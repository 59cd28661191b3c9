//! Member keys: each member writes its own, and every member holds a copy of all. A pure core beside [`Swim`].
//!
//! A member's keys have a version, which each batch raises. The writer signs the version together with a digest of all
//! its keys, not the batch. So a forwarder may send any difference that leads to a version, or all keys if it no longer
//! knows the difference: the reader applies it to a copy, and keeps the copy only if the signature fits. That is why no
//! tombstones are needed, and why no reader can be shown half a batch.
//!
//! For each writer, a node subscribes to one neighbour, which pushes every new version. The subscriptions form a tree,
//! as in Plumtree, so a change crosses one link for each reader. The other neighbours only offer their versions, now
//! and then; an offer that the subscription does not match in time moves the subscription, and so does one by a
//! shorter path. Links are reliable and a lost message restarts the conversation, so nothing is sent at rest.
//!
//! [`Writer`] checks and batches a node's own changes, [`Replica`] talks to the neighbours, and [`KeyTable`] is what
//! readers see.
//!
//! [`Swim`]: crate::Swim

mod detours;
mod digest;
mod inbox;
pub(crate) mod member;
mod neighbours;
mod outbox;
mod replica;
mod signed;
mod source;
mod store;
mod table;
mod wire;
mod writer;

use cluster_types::Feature;

pub use digest::HashFn;
pub use member::{Edit, MemberKeys};
pub use neighbours::Outgoing;
pub use replica::{Lack, Replica};
pub use table::{Cursor, KeyChange, KeyTable};
pub use wire::{Item, KIND, MESSAGE_LEN_MAX, Message, Offer, Part};
pub use writer::{KeyBatch, KeyError, Writer};

/// The feature of a node that holds and forwards member keys. One of 0.9.0 exchanges keys only with neighbours that have
/// it. It is never announced as on or off.
pub const KEYS: Feature = Feature::fabric(2).expect("a number below 32");

/// The longest key, in bytes.
pub const KEY_LEN_MAX: usize = 256;

/// The longest value, in bytes.
pub const VALUE_LEN_MAX: usize = 64 * 1024;

/// What a key counts for in addition to its length and that of its value. It bounds the number of keys.
pub const KEY_OVERHEAD: usize = 64;

/// The largest size of one member's keys, in bytes.
pub const MEMBER_SIZE_MAX: usize = 4 * 1024 * 1024;

/// The largest size of the keys of all other members that a node holds by default, in bytes.
pub const TOTAL_SIZE_MAX: usize = 256 * 1024 * 1024;
