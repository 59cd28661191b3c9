//! Addresses of members in flags and settings. They are read as seeds are: the port may be left out.

use cluster_manager::JoinSeed;
pub(crate) use cluster_manager::internal::file::Address;

/// A member's address or name with its port. The system's resolver judges what is not a seed, such as `fd00::1:7000`.
pub fn with_port(host: &str) -> String {
    JoinSeed::with_default_port(host).map_or_else(|_| host.to_owned(), String::from)
}
