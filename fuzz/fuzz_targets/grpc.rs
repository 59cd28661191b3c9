//! Any bytes as the response of a gRPC call.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _is_accepted = cluster_grpc::internal::fuzzing::response(bytes);
});
