//! Mutation tests: every survivor is a code change that no test notices. A part below its threshold fails.
//!
//! cargo-mutants lists the changes. Building each of them would take days, so all are woven into one copy of the
//! workspace, behind a switch that is read at run time (mutant schemata: Untch, Offutt and Harrold, 1993). Each mutant
//! then meets only the tests that execute its code.

mod constants;
mod copy;
mod listed;
mod process;
mod record;
mod trials;
mod weave;

use std::path::Path;

use crate::cli::MutantsArgs;
use crate::shell::has_cargo_command;
use crate::{Outcome, interrupt};
use listed::{Mutant, PARTS, Part};
use record::{Fate, Record};

pub(crate) fn run(root: &Path, args: &MutantsArgs) -> Outcome {
    if !has_cargo_command("mutants") {
        return Err("cargo-mutants is not installed: `cargo install cargo-mutants --locked`".into());
    }
    check(args)?;
    interrupt::listen()?;
    let dir = crate::target(root).join("mutants");
    let mut record = if args.iterate { Record::load(&dir)? } else { Record::default() };
    // All parts are woven, so that a later run of another part builds nothing.
    let mutants = listed::all(root)?;
    let built = copy::build(root, &dir, &mutants, &mut record);
    record.save(&dir)?;
    let parts = PARTS.iter().filter(|part| args.parts.is_empty() || args.parts.iter().any(|name| name == part.name));
    let sample = |part: &Part| mutants.iter().filter(|m| part.has(m) && m.id % args.one_in == 0).collect();
    let parts: Vec<(&Part, Vec<&Mutant>)> = parts.map(|part| (part, sample(part))).collect();
    let chosen: Vec<&Mutant> = parts.iter().flat_map(|(_, mutants)| mutants).copied().collect();
    let record = trials::run(&dir, &built?, &chosen, record, args)?;
    let missed = dir.join("missed.txt");
    std::fs::write(&missed, record.survivors(&chosen)).map_err(|e| format!("{}: {e}", missed.display()))?;
    println!("\nthe survivors are listed in {}\n", missed.display());
    judge(&parts, &record).and(interrupt::check())
}

/// Checks that everything requested has a threshold.
pub(crate) fn check(args: &MutantsArgs) -> Outcome {
    let names = PARTS.map(|part| part.name);
    let Some(unknown) = args.parts.iter().find(|name| !names.contains(&name.as_str())) else { return Ok(()) };
    Err(format!("{unknown:?} has no threshold: choose from {}", names.join(", ")))
}

fn judge(parts: &[(&Part, Vec<&Mutant>)], record: &Record) -> Outcome {
    println!(
        "| part | mutants | detected | by a timeout | share | cannot be switched |\n|---|---:|---:|---:|---:|---:|"
    );
    let mut short = Vec::new();
    for (part, mutants) in parts {
        let figures = Figures::of(mutants.iter().map(|mutant| record.fates.get(&mutant.id)));
        let Figures { all, detected, timed_out, fixed } = figures;
        println!("| {} | {all} | {detected} | {timed_out} | {:.1} % | {fixed} |", part.name, figures.percent());
        if figures.percent() < f64::from(part.at_least) {
            short.push(format!("{} is below {} %", part.name, part.at_least));
        }
    }
    if short.is_empty() { Ok(()) } else { Err(short.join(", ")) }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Figures {
    /// The mutants that compile and can be switched on.
    all: u32,
    detected: u32,
    timed_out: u32,
    fixed: u32,
}

impl Figures {
    fn of<'a>(fates: impl Iterator<Item = Option<&'a Fate>>) -> Self {
        fates.fold(Self::default(), |sum, fate| Self {
            all: sum.all + u32::from(!matches!(fate, Some(Fate::Unviable | Fate::Fixed))),
            detected: sum.detected + u32::from(matches!(fate, Some(Fate::Detected { .. }))),
            timed_out: sum.timed_out + u32::from(matches!(fate, Some(Fate::Detected { timed_out: true, .. }))),
            fixed: sum.fixed + u32::from(matches!(fate, Some(Fate::Fixed))),
        })
    }

    fn percent(self) -> f64 {
        100.0 * f64::from(self.detected) / f64::from(self.all.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untried_mutants_count_as_missed_and_unviable_ones_not_at_all() {
        let detected = |timed_out| Some(Fate::Detected { by: String::new(), timed_out });
        let survived = Some(Fate::Survived { tests: [].into() });
        let fates = [detected(false), detected(true), survived, None, Some(Fate::Unviable), Some(Fate::Fixed)];
        let figures = Figures::of(fates.iter().map(Option::as_ref));
        assert_eq!(figures, Figures { all: 4, detected: 2, timed_out: 1, fixed: 1 });
        assert_eq!((figures.percent(), Figures::default().percent()), (50.0, 0.0));
    }
}
