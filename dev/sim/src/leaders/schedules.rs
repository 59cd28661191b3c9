//! All short schedules of faults. Node 0 is the first leader; the others are alike, so of schedules that differ only in
//! their numbers, one is kept.

use std::fmt;

/// One step of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Cuts these nodes, one bit each, off from node 0 and the rest. Replaces the former cut.
    Cut(u8),
    /// Ends the cut.
    Heal,
    /// Kills a node.
    Kill(usize),
    /// Kills a node if it runs, and starts it.
    Restart(usize),
    /// Starts a new node that joins through this one, and stays on its side of every cut.
    Join(usize),
    /// Shuts a node down.
    Leave(usize),
    /// Stops a node's process for longer than P.
    Pause(usize),
}

impl Step {
    fn renumbered(self, numbers: &[usize]) -> Self {
        match self {
            Self::Cut(nodes) => {
                Self::Cut(numbers.iter().enumerate().fold(0, |all, (old, new)| all | (nodes >> old & 1) << new))
            }
            Self::Heal => Self::Heal,
            Self::Kill(node) => Self::Kill(numbers[node]),
            Self::Restart(node) => Self::Restart(numbers[node]),
            Self::Join(node) => Self::Join(numbers[node]),
            Self::Leave(node) => Self::Leave(numbers[node]),
            Self::Pause(node) => Self::Pause(numbers[node]),
        }
    }
}

/// Steps on a number of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// The size of the cluster at first.
    pub nodes: usize,
    /// What happens to it.
    pub steps: Vec<Step>,
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes, {:?}", self.nodes, self.steps)
    }
}

impl Schedule {
    /// All schedules of one to `steps_max` steps on this many nodes, at most eight. The shorter ones come first.
    #[must_use]
    pub fn all(nodes: usize, steps_max: usize) -> Vec<Self> {
        let numberings = numberings(nodes);
        let is_first = |steps: &Vec<Step>| {
            numberings.iter().all(|numbers| steps.iter().map(|step| step.renumbered(numbers)).ge(steps.iter().copied()))
        };
        let (mut all, mut longest) = (Vec::new(), vec![Vec::new()]);
        for _ in 0..steps_max {
            let longer = |steps: &Vec<Step>| -> Vec<Vec<Step>> {
                possible(nodes, steps).into_iter().map(|step| [&steps[..], &[step]].concat()).collect()
            };
            longest = longest.iter().flat_map(longer).filter(is_first).collect();
            all.extend(longest.iter().map(|steps| Self { nodes, steps: steps.clone() }));
        }
        all
    }
}

/// The steps that change something after these.
fn possible(nodes: usize, before: &[Step]) -> Vec<Step> {
    let (mut cut, mut runs) = (0, vec![true; nodes]);
    for step in before {
        match *step {
            Step::Cut(nodes) => cut = nodes,
            Step::Heal => cut = 0,
            Step::Kill(node) | Step::Leave(node) => runs[node] = false,
            Step::Restart(node) => runs[node] = true,
            Step::Join(_) | Step::Pause(_) => {}
        }
    }
    let cuts = (1..1 << (nodes - 1)).map(|others| others << 1).filter(|nodes| *nodes != cut).map(Step::Cut);
    let running = (0..nodes).filter(|node| runs[*node]);
    let of_running = running.flat_map(|node| [Step::Kill, Step::Join, Step::Leave, Step::Pause].map(|step| step(node)));
    cuts.chain((cut != 0).then_some(Step::Heal)).chain((0..nodes).map(Step::Restart)).chain(of_running).collect()
}

/// Every order of the nodes in which node 0 comes first.
fn numberings(nodes: usize) -> Vec<Vec<usize>> {
    (1..nodes).fold(vec![vec![0]], |orders, node| {
        let with_node = |order: Vec<usize>| (1..=node).map(move |at| [&order[..at], &[node], &order[at..]].concat());
        orders.into_iter().flat_map(with_node).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counted by hand: a cut for each number of nodes that it takes from node 0, and five steps each for node 0 and for
    /// another node.
    #[test]
    fn single_steps_are_counted_once_for_nodes_that_are_alike() {
        assert_eq!([2, 3, 5].map(|nodes| Schedule::all(nodes, 1).len()), [1 + 10, 2 + 10, 4 + 10]);
        let changing_sides = [Step::Cut(0b00110), Step::Cut(0b01110)];
        assert!(Schedule::all(5, 2).iter().any(|schedule| schedule.steps == changing_sides));
    }
}
