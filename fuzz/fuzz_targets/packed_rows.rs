//! Any bytes as a packed answer of PostgreSQL.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_durable::internal::fuzzing::packed_rows(bytes);
});
