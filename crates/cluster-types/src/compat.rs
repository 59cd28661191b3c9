//! What version 0.1 offered under other names. Programs written for it keep compiling; new ones use the new names.

use crate::HealthFault;

impl HealthFault {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `Unhealthy`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Unwell: Self = Self::Unhealthy;
}
