//! Generated from the command line: shell completions and manual pages.

use std::io::Write;
use std::path::Path;

use clap_complete::Shell;
use cluster_admin::internal::failure::Failure;

use crate::cli::Cli;

pub(crate) fn print(shell: Shell) -> Result<(), Failure> {
    // Generated in memory first, so that a failing standard output is reported like any other error.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::whole(), "cluster", &mut script);
    std::io::stdout().write_all(&script).map_err(|e| Failure::new(format!("standard output: {e}")))
}

/// Writes one page for each command.
pub(crate) fn manual(dir: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::whole(), dir));
    written.map_err(|e| Failure::new(format!("{}: {e}", dir.display())))
}
