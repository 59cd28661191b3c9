//! Where the settings of this process came from, so that an error names what the user has written.

use std::collections::BTreeMap;
use std::sync::OnceLock;

/// By the long name of its flag. A process has one command line and one environment.
static GIVEN: OnceLock<BTreeMap<String, String>> = OnceLock::new();

pub(crate) fn record(given: BTreeMap<String, String>) {
    GIVEN.get_or_init(|| given);
}

/// The flag or the variable that gave a setting, if either did.
pub(crate) fn given_as(long: &str) -> Option<String> {
    GIVEN.get()?.get(long).cloned()
}

/// Where a setting that has a value came from.
pub(crate) fn origin(long: &str) -> String {
    given_as(long).unwrap_or_else(|| format!("{}'s {long}", config_file()))
}

/// The settings file, by the flag or the variable that gave it.
pub(crate) fn config_file() -> String {
    format!("the {} file", given_as("config").as_deref().unwrap_or("--config"))
}
