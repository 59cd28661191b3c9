//! Getting into a cluster: seeds, the own address, which links to dial, and which peers to reject.

pub(crate) mod address;
pub(crate) mod address_search;
pub(crate) mod clock_skew;
pub(crate) mod first_join;
mod interfaces;
pub(crate) mod join;
pub(crate) mod link_plan;
pub(crate) mod lookups;
pub(crate) mod name_guard;
pub(crate) mod seed_dials;
