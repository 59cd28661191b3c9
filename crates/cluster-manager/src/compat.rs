//! What version 0.1 offered under other names. Programs written for it keep compiling; new ones use the new names.

use crate::cluster::Cluster;
use crate::error::JoinError;
use crate::joining::join::{JoinReport, Seed as JoinSeed};
use crate::planted::Bug;

impl Bug {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `SkipLeave`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const SkipFarewell: Self = Self::SkipLeave;
}

impl Cluster {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `join_retrying`")]
    pub async fn join_patiently(
        &self,
        seeds: impl IntoIterator<Item = impl Into<JoinSeed>>,
    ) -> Result<JoinReport, JoinError> {
        self.join_retrying(seeds).await
    }
}
