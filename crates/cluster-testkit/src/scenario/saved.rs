//! Schedules saved on disk: failures for debugging, and regressions.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Level, Scenario};

/// The version of the file format.
const VERSION: u32 = 1;

/// A schedule with the level and seed it ran with. Unlike a bare seed, it can still be replayed after the code that
/// drew it has changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    version: u32,
    /// How much of the real system ran.
    pub level: Level,
    /// The seed for everything that the schedule does not fix: losses, latencies and the nodes' own random numbers.
    pub seed: u64,
    /// The acts and the conditions that must hold.
    pub scenario: Scenario,
}

impl Saved {
    /// Wraps a schedule that was played.
    #[must_use]
    pub const fn new(level: Level, seed: u64, scenario: Scenario) -> Self {
        Self { version: VERSION, level, seed, scenario }
    }

    /// Loads a schedule from a file, or from `schedule.json` if `file` is the directory of a bundle.
    ///
    /// # Errors
    /// The file cannot be read, is truncated, has another version, is not a saved schedule, or cannot be played. The
    /// text names the file and says what to do.
    pub fn load(file: &Path) -> Result<Self, String> {
        let of_bundle = file.join("schedule.json");
        let file = if file.is_dir() { &of_bundle } else { file };
        let failed = |what: String| format!("{}: {what}", file.display());
        let bytes = fs::read(file).map_err(|e| failed(e.to_string()))?;
        let saved = Self::parse(&bytes).map_err(failed)?;
        saved.scenario.check().map_err(|why| failed(format!("it cannot be played: {why}")))?;
        Ok(saved)
    }

    /// Checks the version first, because other versions may have any format.
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let wrong = |e: serde_json::Error| {
            if e.is_eof() {
                return format!("it is truncated ({e}): copy it again, or rerun the seed to regenerate it");
            }
            format!("it is not a saved schedule: {e}")
        };
        let value: serde_json::Value = serde_json::from_slice(bytes).map_err(wrong)?;
        let version = value.get("version").and_then(serde_json::Value::as_u64);
        if let Some(version) = version.filter(|version| *version != u64::from(VERSION)) {
            return Err(format!(
                "it has version {version}, and this program reads version {VERSION}: play it with the program that wrote it, or have its \
                 seed run again with this one"
            ));
        }
        serde_json::from_value(value).map_err(wrong)
    }

    /// Writes the schedule to a file.
    ///
    /// # Errors
    /// The error of the file system.
    pub fn save(&self, file: &Path) -> std::io::Result<()> {
        fs::write(file, serde_json::to_vec_pretty(self)?)
    }
}
