//! The limits on the names that one node campaigns for.

/// The most names for which one node may campaign.
pub const NAMES_MAX: usize = 10_000;

/// The longest name, in bytes.
pub const NAME_LEN_MAX: usize = 128;
