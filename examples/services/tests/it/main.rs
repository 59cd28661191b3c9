//! The example's program as a server that is killed and restarted. `cluster-grpc` tests the calls themselves.

mod processes;
#[path = "../../../../crates/cluster-grpc/tests/it/waits.rs"]
mod waits;
