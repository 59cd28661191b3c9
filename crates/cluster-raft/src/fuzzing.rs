//! The check of the fuzzer, and of the test with its corpus.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::RaftId;
use crate::encoding::Format;
use crate::wire::{self, Asked};

#[derive(Debug, Serialize, Deserialize)]
struct Data(Vec<Option<String>>);

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

openraft::declare_raft_types!(Types: D = Data, R = (), NodeId = RaftId, Node = (), AsyncRuntime = crate::Runtime);

/// Returns whether the bytes are accepted as a request. An append must survive a round trip in both formats.
#[must_use]
pub fn request(bytes: &[u8]) -> bool {
    let Ok(asked) = Asked::<Types>::read(bytes, None) else { return false };
    if let Asked::Append { request, behind } = asked {
        for format in [Format::Postcard, Format::MessagePack] {
            let written = wire::append(&request, format, behind).expect("it was read");
            let Ok(Asked::<Types>::Append { request: again, behind }) = Asked::read(&written.0, written.2) else {
                panic!("{format:?}")
            };
            assert_eq!(wire::append(&again, format, behind).expect("it was read"), written);
        }
    }
    true
}

#[cfg(test)]
mod tests {
    #[test]
    fn damaged_requests_are_read_or_refused() {
        outside_tools::check_parser("raft", super::request);
    }
}
