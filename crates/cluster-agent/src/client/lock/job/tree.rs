//! Finds the descendants of this process in `/proc`. A kill has a deadline, so the search follows the kernel's lists of
//! children, and its cost does not depend on what else the machine runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use nix::unistd::Pid;
use procfs::process::{Process, Stat, all_processes};

/// A job that forks all the time has new processes in every walk.
const WALKS_MAX: usize = 4;

/// Those that began at this clock tick or later, with parents before their children. `on_found` gets each at once,
/// because the lists of a process with thousands of threads take long to read.
pub(super) fn descendants(since: u64, on_found: impl FnMut(&Stat)) -> Vec<Stat> {
    let own = Pid::this().as_raw();
    if Path::new("/proc/thread-self/children").exists() {
        return walk(own, since, on_found, children);
    }
    // The kernel was built without CONFIG_PROC_CHILDREN.
    let mut by_parent: BTreeMap<i32, Vec<Stat>> = BTreeMap::new();
    for stat in all_processes().into_iter().flatten().filter_map(|process| process.ok()?.stat().ok()) {
        by_parent.entry(stat.ppid).or_default().push(stat);
    }
    walk(own, since, on_found, |parent| by_parent.remove(&parent).unwrap_or_default())
}

/// When a process ends, its children move up to a list that may have been read already. So the walk is repeated until
/// it finds nothing new.
fn walk(
    root: i32,
    since: u64,
    mut on_found: impl FnMut(&Stat),
    mut children_of: impl FnMut(i32) -> Vec<Stat>,
) -> Vec<Stat> {
    let mut found = Vec::new();
    let mut known = BTreeSet::new();
    for _ in 0..WALKS_MAX {
        let count = found.len();
        let mut parents = vec![root];
        while let Some(parent) = parents.pop() {
            for child in children_of(parent).into_iter().filter(|child| child.starttime >= since) {
                parents.push(child.pid);
                if known.insert(child.pid) {
                    on_found(&child);
                    found.push(child);
                }
            }
        }
        if found.len() == count {
            break;
        }
    }
    found
}

/// Each thread has its own list. A process that has ended has none.
fn children(parent: i32) -> Vec<Stat> {
    let threads = Process::new(parent).and_then(|parent| parent.tasks()).into_iter().flatten().flatten();
    threads
        .flat_map(|thread| thread.children().unwrap_or_default())
        .filter_map(|child| Process::new(child.cast_signed()).ok()?.stat().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_found_although_its_shell_ends_during_the_walk() {
        let [root, shell, step] = [1, 2, 3];
        let process = |pid| {
            let mut stat = Process::myself().unwrap().stat().unwrap();
            stat.pid = pid;
            stat
        };
        let mut adopted = vec![shell];
        let found = walk(
            root,
            0,
            |_| {},
            |parent| {
                if parent == root {
                    return adopted.iter().copied().map(process).collect();
                }
                adopted = vec![shell, step];
                Vec::new()
            },
        );
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.pid)), [shell, step]);
    }
}
