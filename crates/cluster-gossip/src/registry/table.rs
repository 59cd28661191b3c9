//! What readers of the registry see: all members at one moment, and the features that they all support.

use std::sync::Arc;

use cluster_types::{EventKind, Features, Member, NodeId};

/// A persistent map: while a reader holds a snapshot, a change copies one path of the tree, and not all members.
type ByName<T> = immutable_chunkmap::map::Map<NodeId, T, 16>;

/// All members at one moment. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct MemberTable(pub(super) Arc<Table>);

#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    pub(super) members: ByName<Arc<Member>>,
    /// The members whose `joined` was not published, because they were first heard of as failed or left.
    pub(super) unintroduced: ByName<()>,
    features_on: Features,
}

impl MemberTable {
    /// The features that are safe to use: this node supports them, and so does every member that has not left.
    #[must_use]
    pub fn features_on(&self) -> Features {
        self.0.features_on
    }

    /// Events that change no member may still switch a feature on or off.
    pub(super) fn note(&mut self, kind: &EventKind) {
        let on = match kind {
            EventKind::FeatureOn { feature } => self.0.features_on.with(*feature),
            EventKind::FeatureOff { feature, .. } => self.0.features_on.without(Features::NONE.with(*feature)),
            _ => return,
        };
        Arc::make_mut(&mut self.0).features_on = on;
    }

    /// Every member that is known and not reaped yet, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.0.members.into_iter().map(|(_, member)| member)
    }

    /// One member, by its name.
    #[must_use]
    pub fn member(&self, node: &str) -> Option<&Arc<Member>> {
        self.0.members.get(node)
    }

    /// The number of members, in any state.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.members.len()
    }

    /// Whether there are no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::Feature;

    #[test]
    fn enabled_features_follow_from_the_events() {
        let feature = |number| Feature::application(number).unwrap();
        let off = |number| EventKind::FeatureOff { feature: feature(number), node: "x".parse().unwrap() };
        let mut table = MemberTable::default();
        for kind in [EventKind::FeatureOn { feature: feature(1) }, EventKind::FeatureOn { feature: feature(2) }, off(1)]
        {
            table.note(&kind);
        }
        table.note(&EventKind::Merged { members: 2 });
        assert_eq!(table.features_on(), Features::NONE.with(feature(2)));
    }
}
