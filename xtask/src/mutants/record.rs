//! What a run has found so far. It is kept in a file, so that another run can continue.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::listed::Mutant;
use crate::Outcome;

const FILE: &str = "record.json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fate {
    /// It does not compile.
    Unviable,
    /// It cannot be switched at run time: it changes a constant or a type.
    Fixed,
    Detected {
        by: String,
        timed_out: bool,
    },
    /// It has passed the tests with these ids.
    Survived {
        tests: BTreeSet<u32>,
    },
}

/// A passing run of a test without any mutant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
    /// The mutants whose code it executes.
    pub(super) reaches: BTreeSet<u32>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) fates: BTreeMap<u32, Fate>,
    /// By the name of the test; `None` if it fails without a mutant, and so proves nothing.
    pub(super) baselines: BTreeMap<String, Option<Baseline>>,
}

impl Record {
    pub(super) fn load(dir: &Path) -> Result<Self, String> {
        let file = dir.join(FILE);
        let unusable = |why: String| format!("{}: {why}; run without --iterate", file.display());
        let bytes = std::fs::read(&file).map_err(|e| unusable(e.to_string()))?;
        serde_json::from_slice(&bytes).map_err(|e| unusable(e.to_string()))
    }

    pub(super) fn save(&self, dir: &Path) -> Outcome {
        let (file, bytes) = (dir.join(FILE), serde_json::to_vec(self).map_err(|e| e.to_string())?);
        std::fs::write(&file, bytes).map_err(|e| format!("{}: {e}", file.display()))
    }

    /// A line for each of these mutants that has survived.
    pub(super) fn survivors(&self, mutants: &[&Mutant]) -> String {
        let line = |mutant: &&Mutant| {
            let Fate::Survived { tests } = self.fates.get(&mutant.id)? else { return None };
            let reach = self.baselines.values().flatten().filter(|test| test.reaches.contains(&mutant.id)).count();
            Some(format!("{} (passed {} of the {reach} tests that reach it)\n", mutant.name, tests.len()))
        };
        mutants.iter().filter_map(line).collect()
    }
}
