//! Steps that only compute, run at the lowest priority: they use the CPU that tests in real time leave idle.
//!
//! They share the target directory, and so its lock. While a test waits for that lock, they have all cores.

use std::fs::File;
use std::io::{self, Seek};
use std::path::Path;
use std::time::Duration;

use crate::process_group::ProcessGroup;
use crate::{Outcome, shell};

/// How long the steps may go on once they have the machine to themselves.
const LIMIT: Duration = Duration::from_secs(2 * 3_600);

/// A program, with its output kept for later.
pub(super) struct Background {
    processes: ProcessGroup,
    output: File,
}

impl Background {
    pub(super) fn start(root: &Path, program: &Path, args: &[&str]) -> Result<Self, String> {
        println!("\n=== in the background: xtask {}", args.join(" "));
        let output = tempfile::tempfile().map_err(output_lost)?;
        let mut command = shell::command("nice");
        command.args(["-n", "19"]).arg(program).args(args).current_dir(root);
        command.stdout(output.try_clone().map_err(output_lost)?).stderr(output.try_clone().map_err(output_lost)?);
        Ok(Self { processes: ProcessGroup::spawn(&mut command)?, output })
    }

    /// Waits for the program, and prints its output.
    pub(super) fn finish(mut self) -> Outcome {
        let outcome = self.processes.wait(LIMIT);
        self.output.rewind().and_then(|()| io::copy(&mut self.output, &mut io::stdout())).map_err(output_lost)?;
        outcome.map_err(|why| format!("a step in the background failed, and its output is above ({why})"))
    }
}

fn output_lost(error: io::Error) -> String {
    format!("the output of the background steps cannot be kept in a temporary file: {error}")
}
