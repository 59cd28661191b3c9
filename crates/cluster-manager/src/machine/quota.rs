//! Measures how long a CPU quota has kept the process from running: it slows a node down for a reason that the node
//! could not see otherwise.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_types::Instant;

/// How often the quotas are read.
const PERIOD: Duration = Duration::from_secs(10);

/// Older throttling says nothing about the present.
const WINDOW: Duration = Duration::from_secs(60);

/// The CPU time withheld from this process in the last minute.
#[derive(Debug, Default)]
pub(crate) struct Withheld {
    /// The total at each reading; the first reading is the last one before the window.
    looks: VecDeque<(Instant, Duration)>,
}

impl Withheld {
    /// Takes a reading if one is due. `total` returns how long the process has been throttled since its start.
    pub(crate) fn look(&mut self, now: Instant, total: impl FnOnce() -> Duration) {
        if self.looks.back().is_some_and(|(at, _)| now.since(*at) < PERIOD) {
            return;
        }
        self.looks.push_back((now, total()));
        while self.looks.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            self.looks.pop_front();
        }
    }

    /// The total since the start.
    pub(crate) fn total(&self) -> Duration {
        self.looks.back().map_or(Duration::ZERO, |(_, total)| *total)
    }

    /// The time withheld in the last minute. Several threads may wait at once, so it is capped at one minute.
    pub(crate) fn lately(&self) -> Duration {
        let before = self.looks.front().map_or(Duration::ZERO, |(_, total)| *total);
        self.total().saturating_sub(before).min(WINDOW)
    }
}

/// How long the control groups of this process have throttled it since they were created.
#[cfg(target_os = "linux")]
pub(crate) fn withheld_by_the_system() -> Duration {
    /// The quotas are those of the process, whichever node asks.
    static GROUPS: cluster_types::internal::sync::Mutex<Groups> =
        cluster_types::internal::sync::Mutex::new(Groups::new());
    let mut known = GROUPS.lock();
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let read = |file: String| std::fs::read_to_string(&file).ok().map(|stat| (file, throttled(&stat)));
    known.add(files(&groups).into_iter().filter_map(read))
}

/// The quota may be set on a group or on one above it, and each counts from its own creation.
#[cfg(target_os = "linux")]
struct Groups {
    last: std::collections::BTreeMap<String, Duration>,
    total: Duration,
}

#[cfg(target_os = "linux")]
impl Groups {
    const fn new() -> Self {
        Self { last: std::collections::BTreeMap::new(), total: Duration::ZERO }
    }

    /// Adds the most that any group has been throttled since the last reading, and returns the total.
    fn add(&mut self, readings: impl IntoIterator<Item = (String, Duration)>) -> Duration {
        let is_first = self.last.is_empty();
        let growth = |(file, now): (String, Duration)| {
            // The past of a group that the process was moved to is not its own.
            let before = self.last.insert(file, now).unwrap_or(if is_first { Duration::ZERO } else { now });
            now.saturating_sub(before)
        };
        self.total += readings.into_iter().map(growth).max().unwrap_or_default();
        self.total
    }
}

/// The `cpu.stat` files of a process's control groups, as `/proc/self/cgroup` names them, and of the groups above them,
/// for cgroup v2 and v1.
#[cfg(target_os = "linux")]
fn files(groups: &str) -> Vec<String> {
    let with_those_above = |line: &str| -> Option<Vec<String>> {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        let root = match controllers {
            "" => "/sys/fs/cgroup".to_owned(),
            several if several.split(',').any(|controller| controller == "cpu") => format!("/sys/fs/cgroup/{several}"),
            _ => return None,
        };
        let ends = path.match_indices('/').map(|(at, _)| at).filter(|at| *at > 0).chain([path.len()]);
        let mut levels: Vec<&str> = ends.map(|end| path[..end].trim_end_matches('/')).chain([""]).collect();
        levels.dedup();
        Some(levels.into_iter().map(|level| format!("{root}{level}/cpu.stat")).collect())
    };
    groups.lines().filter_map(with_those_above).flatten().collect()
}

/// The throttled time in `cpu.stat`: microseconds in cgroup v2, nanoseconds in v1.
#[cfg(target_os = "linux")]
fn throttled(stat: &str) -> Duration {
    let value = |name: &str| {
        let line = stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|value| value.trim().parse().ok())
    };
    let (now, before) = (value("throttled_usec").map(Duration::from_micros), value("throttled_time"));
    now.or(before.map(Duration::from_nanos)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_cpu_time_counts_as_recent_for_a_minute() {
        let at = |s| Instant::after_origin(Duration::from_secs(s));
        let (mut withheld, mut looks) = (Withheld::default(), 0);
        // Two threads of a process wait for 5 s in every 10, from the 100th to the 160th second.
        for s in 0..=300 {
            withheld.look(at(s), || {
                looks += 1;
                Duration::from_secs(7 + s.clamp(100, 160) - 100)
            });
            let lately = withheld.lately().as_secs();
            match s {
                0..110 | 220.. => assert_eq!(lately, 0, "{s}"),
                160..170 => assert_eq!(lately, 60, "{s}"),
                _ => assert!((10..=60).contains(&lately), "{s}: {lately}"),
            }
        }
        assert_eq!((looks, withheld.total()), (31, Duration::from_secs(67)));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn old_throttling_of_a_parent_does_not_hide_that_of_the_process() {
        let mut groups = Groups::new();
        let mut read =
            |own| groups.add([("parent", 3_600), ("own", own)].map(|(file, s)| (file.into(), Duration::from_secs(s))));
        assert_eq!([1, 11, 21].map(|own| read(own).as_secs()), [3_600, 3_610, 3_620]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn both_versions_of_control_groups_are_understood() {
        let second = files("0::/system.slice/db.service\n");
        let under = |path: &str| format!("/sys/fs/cgroup{path}/cpu.stat");
        assert_eq!(second, [under("/system.slice"), under("/system.slice/db.service"), under("")]);
        assert_eq!(files("0::/\n"), [under("")], "as from within a container");
        let first = files("12:pids:/docker/7\n4:cpu,cpuacct:/docker/7\n1:name=systemd:/\n");
        let of_cpu = ["/docker", "/docker/7", ""].map(|path| under(&format!("/cpu,cpuacct{path}")));
        assert_eq!(first, of_cpu);
        assert!(files("").is_empty() && files("what is this").is_empty());

        let stat = "usage_usec 19\nnr_periods 12\nnr_throttled 9\nthrottled_usec 4500000\n";
        assert_eq!(throttled(stat), Duration::from_millis(4_500));
        assert_eq!(throttled("nr_throttled 9\nthrottled_time 4500000000\n"), Duration::from_millis(4_500));
        assert_eq!(throttled("usage_usec 19\n"), Duration::ZERO, "a group without a quota");
    }
}
