//! `cluster config check`: whether an agent could start with a settings file, without starting one.

use std::io::Write;
use std::path::Path;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_admin::internal::settings;

pub(crate) fn run(path: &Path) -> Result<(), Failure> {
    let summary = settings::check(path)?;
    let line = plain(&format!("{} can be used: {summary}", path.display())) + "\n";
    std::io::stdout().write_all(line.as_bytes()).map_err(|e| Failure::new(format!("standard output: {e}")))
}
