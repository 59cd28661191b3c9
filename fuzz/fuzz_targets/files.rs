//! Any bytes as an operator's file: a text, revoked entries, certificates, a key, revocation lists, a request.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    cluster_pool::identity::internal::fuzzing::files(bytes);
});
