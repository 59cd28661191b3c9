//! Compiles and runs the pages that teach stable openraft, exactly as printed.

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/raft.md")]
struct RaftStore;

#[cfg(doctest)]
#[doc = include_str!("../../../crates/cluster-raft/README.md")]
struct Readme;
