//! Why a member is suspected or has failed, in the words of the status page.

use cluster_manager::types::{Accusation, Finding};
use cluster_manager::{Cluster, MemberInfo, State};

/// `None` for a member in any other state.
pub(crate) fn of(cluster: &Cluster, member: &MemberInfo) -> Option<&'static str> {
    if !matches!(member.state, State::Suspect | State::Failed) {
        return None;
    }
    Some(match cluster.membership().evidence(&member.node).map(|evidence| (evidence.accusation, evidence.finding)) {
        Some((Accusation::NotBack, _)) => "it did not come back from its restart",
        Some((_, Some(Finding::ProcessEnded))) => "its process ended",
        Some((_, Some(Finding::ProcessHangs))) => "its process is stopped or hangs",
        Some((_, Some(Finding::MachineSilent))) => "its machine is down, or the network to it",
        _ => "it does not answer",
    })
}
