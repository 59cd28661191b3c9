//! The parts that are mutated, and their mutants as cargo-mutants lists them.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::path::Path;

use serde::Deserialize;

/// Code that is judged together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) package: &'static str,
    /// How the paths of its files begin, below `src`.
    modules: &'static [&'static str],
    /// The threshold: detected mutants per hundred.
    pub(super) at_least: u32,
}

pub(super) const PARTS: [Part; 12] = [
    Part { name: "types", package: "cluster-types", modules: &[""], at_least: 90 },
    Part { name: "failure", package: "cluster-failure", modules: &[""], at_least: 90 },
    Part { name: "lease", package: "cluster-lease", modules: &[""], at_least: 90 },
    Part { name: "core", package: "cluster-gossip", modules: &["swim", "plan"], at_least: 85 },
    Part { name: "pool", package: "cluster-pool", modules: &["pool"], at_least: 80 },
    Part { name: "peer", package: "cluster-pool", modules: &["peer"], at_least: 80 },
    Part { name: "router", package: "cluster-pool", modules: &["router", "handler", "flow/activity"], at_least: 80 },
    Part { name: "client", package: "cluster-pool", modules: &["client"], at_least: 80 },
    Part { name: "quic", package: "cluster-transport", modules: &["quic"], at_least: 80 },
    Part { name: "manager", package: "cluster-manager", modules: &[""], at_least: 80 },
    Part { name: "admin", package: "cluster-admin", modules: &[""], at_least: 80 },
    Part { name: "agent", package: "cluster-agent", modules: &[""], at_least: 80 },
];

impl Part {
    pub(super) fn has(&self, mutant: &Mutant) -> bool {
        self.modules.iter().any(|module| mutant.file.starts_with(&format!("crates/{}/src/{module}", self.package)))
    }
}

/// One change of the code.
#[derive(Debug, Deserialize)]
pub(super) struct Mutant {
    /// Never 0. It stays the same when other functions change.
    #[serde(skip)]
    pub(super) id: u32,
    /// `FILE:LINE:COLUMN: what it changes`.
    pub(super) name: String,
    pub(super) file: String,
    pub(super) function: Option<Function>,
    pub(super) replacement: String,
    genre: String,
    span: Span,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Function {
    function_name: String,
    pub(super) return_type: String,
}

#[derive(Debug, Deserialize)]
struct Span {
    start: Position,
    end: Position,
}

/// Both count from 1; columns count characters.
#[derive(Debug, Deserialize)]
struct Position {
    line: usize,
    column: usize,
}

impl Mutant {
    pub(super) fn replaces_a_body(&self) -> bool {
        self.genre == "FnValue"
    }

    /// The bytes that it replaces in the text of its file.
    pub(super) fn bytes(&self, text: &str) -> Range<usize> {
        let offset = |at: &Position| {
            let line: usize = text.split_inclusive('\n').take(at.line - 1).map(str::len).sum();
            line + text[line..].chars().take(at.column - 1).map(char::len_utf8).sum::<usize>()
        };
        offset(&self.span.start)..offset(&self.span.end)
    }
}

pub(super) fn all(root: &Path) -> Result<Vec<Mutant>, String> {
    // Debug output is not promised.
    let mut args = vec!["mutants", "--list", "--json", "--exclude-re", "impl (\\w+::)*Debug"];
    args.extend(packages().into_iter().flat_map(|package| ["--package", package]));
    let listed = crate::shell::output(root, "cargo", &args)?;
    let mut mutants: Vec<Mutant> = serde_json::from_str(&listed).map_err(|e| format!("the list of mutants: {e}"))?;
    mutants.retain(|mutant| PARTS.iter().any(|part| part.has(mutant)));
    let mut taken = BTreeSet::from([0]);
    for mutant in &mut mutants {
        mutant.id = id_of(&(&mutant.file, mutant.name.split_once(' ').map(|(_, what)| what)));
        while !taken.insert(mutant.id) {
            mutant.id = id_of(&mutant.id);
        }
    }
    Ok(mutants)
}

pub(super) fn packages() -> BTreeSet<&'static str> {
    PARTS.map(|part| part.package).into()
}

pub(super) fn id_of(what: &impl Hash) -> u32 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish() as u32
}
