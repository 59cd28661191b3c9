//! What an act is to the code that only arranges or draws acts, so that this code need not know each of them.

/// How an act changes a world. The word in a variant is the kind of band that the picture draws for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// A process starts.
    Starts,
    /// A process ends.
    Ends,
    /// A process, or a part of it, stands still until it resumes or crashes.
    Stops(&'static str),
    Resumes,
    /// The paths between two groups are faulty until they are mended or healed.
    Paths(&'static str),
    Mends,
    /// Something is faulty (`true`) or sound, until the same act sets it again.
    Sets(&'static str, bool),
    /// It happens at one moment, and needs no end.
    Once,
    /// The same, and it ends the links of its node, or those between its two nodes.
    Unlinks,
    /// It happens at one moment, and makes a node send what is otherwise up to its system.
    Sends,
}

/// An act's effect and label, and the numbers of nodes in it, which may be changed.
#[derive(Debug)]
pub(crate) struct Row<'a> {
    effect: Effect,
    label: String,
    pub(crate) nodes: Vec<&'a mut usize>,
    pub(crate) lists: Vec<&'a mut Vec<usize>>,
}

impl<'a> Row<'a> {
    pub(super) const fn new(effect: Effect, label: String) -> Self {
        Self { effect, label, nodes: Vec::new(), lists: Vec::new() }
    }

    /// Adds a node that must have been started, and without which the act means nothing. The first is its subject.
    pub(super) fn of(mut self, node: &'a mut usize) -> Self {
        self.nodes.push(node);
        self
    }

    /// Adds a list of nodes, any of which may be taken out.
    pub(super) fn among(mut self, nodes: &'a mut Vec<usize>) -> Self {
        self.lists.push(nodes);
        self
    }
}

/// A copy of a [`Row`].
#[derive(Debug)]
pub(crate) struct Outline {
    pub(crate) effect: Effect,
    pub(crate) label: String,
    pub(crate) nodes: Vec<usize>,
    lists: Vec<usize>,
}

impl Outline {
    /// The nodes between which the act changes paths.
    pub(crate) fn groups(&self) -> impl Iterator<Item = usize> {
        self.lists.iter().copied().filter(|_| matches!(self.effect, Effect::Paths(_)))
    }

    /// The node whose process the act starts, ends, stops or resumes.
    pub(crate) fn process(&self) -> Option<usize> {
        matches!(self.effect, Effect::Starts | Effect::Ends | Effect::Stops(_) | Effect::Resumes).then(|| self.nodes[0])
    }
}

impl From<Row<'_>> for Outline {
    fn from(Row { effect, label, nodes, lists }: Row<'_>) -> Self {
        let lists = lists.into_iter().flat_map(|list| list.iter().copied()).collect();
        Self { effect, label, nodes: nodes.into_iter().map(|node| *node).collect(), lists }
    }
}
