//! Feeds any bytes to all parsers of this crate, for the property tests and the fuzzer.

use bytes::Bytes;

use super::fence::Fence;
use super::keeper::Keeper;
use super::layout::Access;
use super::notice::{Notice, Notices};
use super::progress::Status;
use super::record::Record;

/// Returns whether the bytes are a layout file.
///
/// # Panics
/// Something that a parser has accepted does not survive being written again, or cannot be used.
#[must_use]
pub fn check_parsers(bytes: &[u8]) -> bool {
    if let Some(notice) = Notice::decode(bytes) {
        assert_eq!(Notice::decode(&notice.encode()), Some(notice));
    }
    if let Some(fence) = Fence::decode(bytes) {
        assert!(bytes.starts_with(fence.encode().as_flattened()));
        let _any_outcome = fence.unseal(&mut Bytes::copy_from_slice(bytes));
        let mut sealed = fence.seal(Ok(bytes.to_vec()));
        assert_eq!((fence.unseal(&mut sealed), &sealed[..]), (Ok(()), bytes));
    }
    let Ok(record) = Record::decode(bytes) else { return false };
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    let keeper = Keeper::new(record.clone());
    let notices = Notices([(record.node, keeper.notice(false))].into());
    let _any_proposal = keeper.due_proposal(&notices);
    if let Some(layout) = &record.layout {
        let route = layout.route(0, Access::Write);
        assert!(route.needed[0] > 0 && route.needed.iter().all(|needed| *needed <= route.targets.len()));
    }
    assert!(!Status::new(record.layout, &notices).stores.is_empty());
    true
}
