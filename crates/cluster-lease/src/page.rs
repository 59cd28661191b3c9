//! How many names go into one datagram.

use std::time::Duration;

/// The bytes of names and tokens in one question. With the rest, it and its answer fit into a datagram.
const PAGE_LEN: usize = 990;

/// The most that an item takes besides its name: 11 bytes of a claim, 1 of a vote and 10 of a remark.
const ITEM_LEN: usize = 22;

/// The time after a full page, so that thousands of names do not crowd out the probes.
pub(crate) const PAGES_APART: Duration = Duration::from_millis(1);

/// The room that is used in a datagram.
#[derive(Debug, Default)]
pub(crate) struct Page {
    len: usize,
}

impl Page {
    /// Makes room for an item with this much text, if there is any.
    pub(crate) const fn takes(&mut self, text_len: usize) -> bool {
        self.len += text_len + ITEM_LEN;
        !self.is_full()
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.len > PAGE_LEN
    }
}
