//! Any bytes as a layout file, a store's announcement, or the fence of a request and its reply.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_replicas::internal::check_parsers(bytes);
});
