//! Any bytes as a carrier's record.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_transport::internal::check_record(bytes);
});
