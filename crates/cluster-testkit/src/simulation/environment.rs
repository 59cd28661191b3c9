//! The environment variables of a simulation. With them, the same program runs many seeds, repeats one seed, or replays
//! a saved schedule.

use std::path::PathBuf;
use std::time::Duration;

/// Set to a number, runs only that seed; set to `A..B`, runs those seeds (without `B`).
pub const SEED_VARIABLE: &str = "SIMULATION_SEED";

/// Set to the path of a bundle or of its schedule, replays that schedule with the simulation's own systems.
pub(crate) const SCHEDULE_VARIABLE: &str = "SIMULATION_SCHEDULE";

/// Set to `1`, runs each seed twice and requires equal traces.
pub(crate) const VERIFY_VARIABLE: &str = "SIMULATION_VERIFY";

/// How many seeds run in parallel. Default: the number of cores.
pub(crate) const JOBS_VARIABLE: &str = "SIMULATION_JOBS";

/// For how many seconds a failure is shrunk. `0` disables shrinking. Default: 30.
pub(crate) const SHRINK_VARIABLE: &str = "SIMULATION_SHRINK";

/// Where failures are saved. Default: `target/simulation`.
pub(crate) const DIR_VARIABLE: &str = "SIMULATION_DIR";

/// More than one machine can run in a night.
const SEEDS_MAX: u64 = 10_000_000;

const SHRINK: Duration = Duration::from_secs(30);

/// The variables that are set, and defaults for the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Environment {
    pub(super) seeds: Option<Vec<u64>>,
    pub(super) schedule: Option<PathBuf>,
    pub(super) verify: bool,
    pub(super) jobs: usize,
    pub(super) shrink: Duration,
    pub(super) dir: PathBuf,
}

impl Environment {
    /// # Panics
    /// A variable has an invalid value. The message names the variable, its value and the valid ones.
    pub(super) fn read() -> Self {
        Self::of(|name| std::env::var(name).ok()).unwrap_or_else(|what| panic!("{what}"))
    }

    fn of(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let variable = |name: &str| variable(name).filter(|text| !text.trim().is_empty());
        let number = |name: &str, what: &str| {
            let parsed = variable(name)
                .map(|text| text.trim().parse::<u64>().map_err(|_no| format!("{name} is {text:?}: {what}")));
            parsed.transpose()
        };
        let verify = match variable(VERIFY_VARIABLE).as_deref().map(str::trim) {
            None | Some("0" | "false") => false,
            Some("1" | "true") => true,
            Some(text) => return Err(format!("{VERIFY_VARIABLE} is {text:?}: give 1 or 0")),
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let jobs = number(JOBS_VARIABLE, "give how many seeds run at once")?.map_or(cores, |jobs| jobs.max(1) as usize);
        let shrink = number(SHRINK_VARIABLE, "give seconds, or 0")?.map_or(SHRINK, Duration::from_secs);
        Ok(Self {
            seeds: variable(SEED_VARIABLE).map(|text| seeds(&text)).transpose()?,
            schedule: variable(SCHEDULE_VARIABLE).map(PathBuf::from),
            verify,
            jobs,
            shrink,
            dir: variable(DIR_VARIABLE).map_or_else(default_dir, PathBuf::from),
        })
    }
}

fn seeds(text: &str) -> Result<Vec<u64>, String> {
    let wrong = || format!("{SEED_VARIABLE} is {text:?}: give a number, or A..B");
    let number = |text: &str| text.trim().parse::<u64>().map_err(|_no| wrong());
    match text.split_once("..") {
        None => Ok(vec![number(text)?]),
        Some((from, to)) => {
            let (from, to) = (number(from)?, number(to)?);
            if to > from.saturating_add(SEEDS_MAX) {
                return Err(format!("{SEED_VARIABLE} is {text:?}: at most {SEEDS_MAX} seeds at once"));
            }
            let seeds: Vec<u64> = (from..to).collect();
            if seeds.is_empty() { Err(wrong()) } else { Ok(seeds) }
        }
    }
}

/// In the target directory that contains this executable: a workspace member's tests run in the member's directory.
fn default_dir() -> PathBuf {
    let built = std::env::current_exe().ok().and_then(|exe| {
        let target = exe.ancestors().find(|dir| dir.join("CACHEDIR.TAG").is_file())?;
        Some(target.to_owned())
    });
    built.unwrap_or_else(|| PathBuf::from("target")).join("simulation")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(said: &[(&str, &str)]) -> Result<Environment, String> {
        Environment::of(|name| said.iter().find(|(n, _)| *n == name).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn the_default_is_all_seeds_on_all_cores_and_half_a_minute_of_shrinking() {
        let Environment { seeds, schedule, verify, jobs, shrink, dir } = read(&[]).unwrap();
        assert_eq!((seeds, schedule, verify, shrink), (None, None, false, Duration::from_secs(30)));
        assert!(jobs >= 1 && dir.ends_with("simulation"), "{jobs} {dir:?}");
    }

    #[test]
    fn environment_variables_are_applied_and_invalid_ones_are_named() {
        let said = [(SEED_VARIABLE, "7..9"), (VERIFY_VARIABLE, "1"), (JOBS_VARIABLE, "3"), (SHRINK_VARIABLE, "0")];
        let Environment { seeds, verify, jobs, shrink, .. } = read(&said).unwrap();
        assert_eq!((seeds, verify, jobs, shrink), (Some(vec![7, 8]), true, 3, Duration::ZERO));
        assert_eq!(read(&[(SEED_VARIABLE, " 5")]).unwrap().seeds, Some(vec![5]));
        assert_eq!(read(&[(SEED_VARIABLE, "")]).unwrap().seeds, None);
        assert_eq!(read(&[(VERIFY_VARIABLE, "maybe")]).unwrap_err(), "SIMULATION_VERIFY is \"maybe\": give 1 or 0");
        let many = read(&[(SEED_VARIABLE, "0..18446744073709551615")]).unwrap_err();
        assert!(many.ends_with("at most 10000000 seeds at once"), "{many}");
        for wrong in ["x", "3..", "9..7", "1..2..3"] {
            let what = read(&[(SEED_VARIABLE, wrong)]).unwrap_err();
            assert_eq!(what, format!("SIMULATION_SEED is {wrong:?}: give a number, or A..B"));
        }
        assert_eq!(
            read(&[(JOBS_VARIABLE, "all")]).unwrap_err(),
            "SIMULATION_JOBS is \"all\": give how many seeds run at once"
        );
    }
}
