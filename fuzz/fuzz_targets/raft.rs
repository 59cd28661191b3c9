//! Any bytes as a request of Raft.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_raft::internal::fuzzing::request(bytes);
});
