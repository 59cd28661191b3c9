//! Any bytes as a header, a probe or a hand-over of shards.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_shards::internal::check_wire(bytes);
});
