//! Any bytes as the set-up of a lifeline.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_lifeline::internal::check_set_up(bytes);
});
