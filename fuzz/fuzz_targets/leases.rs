//! Any bytes as a datagram of leases.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_manager::internal::engine::check_lease_datagram(bytes);
});
