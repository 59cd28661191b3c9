//! Tells health what makes the tables slow: a missing index, or an old snapshot that holds back the vacuum.
//!
//! Every few seconds, a poll also asks the server for both. This file keeps the answers, and does no I/O.

use std::time::Duration;

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(5);

/// A snapshot is reported from this age on, by which an ordinary query has ended.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(20);

const KEY_INDEX_MISSING: &str = "an index is missing, so backlogs delay other keys and can change the order of messages: run \
    `CREATE INDEX CONCURRENTLY durable_messages_by_key ON durable_messages (key, group_id, due, id) WHERE key >= ''`, \
    after dropping an invalid one of that name";

const NAME_INDEX_MISSING: &str = "an index is missing, so a key with many messages delays other keys when it sets a named timer: run \
    `CREATE INDEX CONCURRENTLY durable_messages_by_name ON durable_messages (group_id, id) WHERE substr(id, 1, 1) = decode('05', 'hex')`, \
    after dropping an invalid one of that name";

/// What a poll has learned of the tables.
pub(super) struct Findings {
    pub(super) has_key_index: bool,
    pub(super) has_name_index: bool,
    /// Who holds the oldest snapshot, if many deleted messages wait for the vacuum.
    pub(super) oldest: Option<String>,
}

#[derive(Default)]
pub(super) struct Inspection {
    last: Option<Instant>,
    /// The advice for each index that is missing.
    missing: Vec<&'static str>,
    /// The holder of the oldest snapshot, and since when it has been the oldest. Not every user may see when a
    /// transaction began.
    oldest: Option<(String, Instant)>,
}

impl Inspection {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now - last >= INTERVAL)
    }

    pub(super) fn handle_findings(
        &mut self,
        now: Instant,
        Findings { has_key_index, has_name_index, oldest }: Findings,
    ) {
        let since = self.oldest.take().filter(|(former, _)| Some(former) == oldest.as_ref()).map(|(_, since)| since);
        self.oldest = oldest.map(|holder| (holder, since.unwrap_or(now)));
        let indexes = [(has_key_index, KEY_INDEX_MISSING), (has_name_index, NAME_INDEX_MISSING)];
        self.missing = indexes.into_iter().filter(|(exists, _)| !exists).map(|(_, advice)| advice).collect();
        self.last = Some(now);
    }

    /// What slows the store down, in words for the node's health report.
    pub(super) fn hindrance(&self) -> Option<String> {
        match &self.oldest {
            Some((holder, since)) if self.last? - *since >= SNAPSHOT_AGE_MAX => Some(format!(
                "a long transaction keeps deleted messages in the table, which slows it down: end {holder}"
            )),
            _ => (!self.missing.is_empty()).then(|| self.missing.join("; ")),
        }
    }
}
