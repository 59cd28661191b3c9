//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::keys::member::MemberKeysInternals;
pub use crate::registry::RegistryInternals;
pub use crate::sites::ALL as SITES;
pub use crate::swim::ZONE_KEY;
pub use crate::user_broadcasts::{BROADCASTS_MAX, Broadcast, BroadcastId};
pub use crate::views::ViewBatcher;

pub mod fuzzing {
    pub use crate::fuzzing::{core, datagram, exchange};
}

pub mod keys {
    pub use crate::keys::{
        Cursor, Edit, HashFn, Item, KEYS, KIND, KeyTable, MESSAGE_LEN_MAX, Message, Offer, Outgoing, Part, Replica,
        Writer,
    };
}

pub mod seal {
    pub use crate::proof::PROOF_LEN_MAX;
    pub use crate::seal::{PROOFS, statement_of, statement_of_broadcast, statement_of_vote};
}

pub mod wire {
    pub use crate::wire::{Answer, Datagram, DatagramKind, DatagramWriter, Entry, Read, Request, Update};
}
