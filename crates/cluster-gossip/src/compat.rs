//! What version 0.1 offered under other names. Programs written for it keep compiling; new ones use the new names.

use cluster_types::NodeId;

use crate::broadcast::{BroadcastQueue, News, Rank};
use crate::swim::{LeaveProgress, Swim};

impl Rank {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `Leave`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Farewell: Self = Self::Leave;
}

impl BroadcastQueue {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `times_sent_total`")]
    #[must_use]
    pub const fn told(&self) -> u64 {
        self.times_sent_total()
    }

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `note_sent`")]
    pub fn note_told(&mut self, news: &News, limit: u32) {
        self.note_sent(news, limit);
    }
}

impl Swim {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `is_application_healthy`")]
    #[must_use]
    pub const fn is_application_well(&self) -> bool {
        self.is_application_healthy()
    }

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `leave_progress`")]
    #[must_use]
    pub fn farewell(&self) -> Option<LeaveProgress> {
        self.leave_progress()
    }

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `violations`")]
    #[must_use]
    pub fn offences(&self, peer: &NodeId) -> u64 {
        self.violations(peer)
    }
}
