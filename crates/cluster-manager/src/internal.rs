//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::cluster::builder::BuilderInternals;
pub use crate::cluster::ending::before_leaving;
pub use crate::cluster::internal::ClusterInternals;
pub use crate::cluster::quorum::{Ask, QuorumCallerInternals, gather, is_outdated};
pub use crate::cluster::seats::PLACE_KEY;
pub use crate::config::internal::ConfigInternals;
pub use crate::engine::Engine;
pub use crate::joining::lookups::Lookups;
pub use crate::problem::is_private;
pub use crate::problem::slot::set_private;
pub use crate::services::placement::PlacementInternals;
pub use crate::sites::ALL as SITES;
pub use crate::state::state_file::StateFile;

pub mod address {
    pub use crate::joining::address::{MachineAddress, everywhere, of_machine, search};
}

pub mod engine {
    pub use crate::engine::{
        DialFailure, HEARTBEAT, HEARTBEAT_AT_REST, LEASES, LeaseSetup, Output, check_lease_datagram,
    };
}

pub mod file {
    pub use crate::config::file::address::Address;
    pub use crate::config::file::process_keys::settings_in_meta;
    pub use crate::config::file::text::parse;
}

pub mod layers {
    pub use crate::report::layers::{Layer, LayerError, LayerRequest, Layers, STORE_KEY, metric};
}

pub mod shards {
    pub use crate::services::leading::{RenewalStart, Session};
    pub use crate::services::shards::{
        Access, Announced, Announcement, AnnouncementWatch, Arbiter, ArbiterHost, Grant, ShardHost, Succession, hash,
        shard_of,
    };
}

pub mod state_file {
    pub use crate::state::state_file::{Loaded, Remembered};
}
