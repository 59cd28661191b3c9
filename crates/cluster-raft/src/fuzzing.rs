//! The check of the fuzzer, and of the test with its corpus.

use std::io::Cursor;

use crate::RaftId;
use crate::encoding::Format;
use crate::wire::{self, Asked};

openraft::declare_raft_types!(
    Types: D = Vec<Option<String>>, R = (), NodeId = RaftId, Node = (), SnapshotData = Cursor<Vec<u8>>, AsyncRuntime = crate::Runtime
);

/// Returns whether the bytes are accepted as a request of either release of openraft. An append must survive a round
/// trip in both formats.
#[must_use]
pub fn request(bytes: &[u8]) -> bool {
    #[cfg(feature = "openraft-0-10")]
    let is_accepted = crate::v0_10::wire::check_request(bytes);
    #[cfg(not(feature = "openraft-0-10"))]
    let is_accepted = false;
    let Ok(asked) = Asked::<Types>::read(bytes) else { return is_accepted };
    if let Asked::Append(append) = asked {
        let written = |append: &_, format| wire::append::<Types>(append, format).expect("it was read");
        for format in [Format::Postcard, Format::MessagePack] {
            let Ok(Asked::Append(again)) = Asked::read(&written(&append, format).0) else { panic!("{format:?}") };
            assert_eq!(written(&again, format), written(&append, format));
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
