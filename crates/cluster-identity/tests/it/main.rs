//! Certificates and revocation lists that `openssl` has made. Whether one is accepted shows in a real handshake, so
//! these tests borrow the nodes of the pool's tests.

mod authorities;
mod directory;
#[expect(dead_code, reason = "the tests of the pool use the rest")]
#[path = "../../../cluster-pool/tests/it/node.rs"]
mod node;
mod revoked;
#[expect(dead_code, reason = "the tests of the pool use the rest")]
#[path = "../../../cluster-pool/tests/it/seam.rs"]
mod seam;
mod tokens;
#[path = "../../../cluster-pool/tests/it/warnings.rs"]
#[expect(dead_code, reason = "the pool's tests use the rest")]
mod warnings;
