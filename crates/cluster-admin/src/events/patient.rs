//! Writes to an output that may fail for a while, such as a full disk or a non-blocking pipe.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

/// The first and the longest pause before a failed write is repeated.
const PAUSE_FIRST: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Writes and flushes all of a line, however long that takes: no line is torn, and none is written twice. Fails only if
/// nobody can read it any more.
pub(super) fn write(output: &mut impl Write, mut line: &[u8]) -> io::Result<()> {
    let (mut pause, mut has_warned) = (PAUSE_FIRST, false);
    loop {
        let step = if line.is_empty() { output.flush().map(|()| None) } else { output.write(line).map(Some) };
        match step {
            Ok(None) if has_warned => {
                break tracing::warn!("standard output can be written again");
            }
            Ok(None) => break,
            Ok(Some(written @ 1..)) => line = &line[written..],
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                return Err(error);
            }
            failed => {
                // A pipe that is full for a moment is only a slow reader.
                let is_slow =
                    |error: &io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted);
                if let Some(error) = failed.err().filter(|error| !has_warned && (!is_slow(error) || pause == PAUSE_MAX))
                {
                    tracing::warn!(%error, "standard output cannot be written: events wait, and `lagged` will say how many were missed");
                    has_warned = true;
                }
                std::thread::park_timeout(pause);
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }
    Ok(())
}
