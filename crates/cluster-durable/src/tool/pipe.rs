//! Writes to a pipe, and gives up if its reader stalls. A backup writes within a transaction, and while that stays open,
//! the database cannot vacuum.
//!
//! Nothing portable interrupts a blocked write, so a thread does the writing, and is left behind after a stall.

use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

use super::failed;

/// An upload may pause for minutes while it sends a large part, or retries one.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// The timeout applies to each chunk, so a slow reader does not count as stalled.
const CHUNK_LEN_MAX: usize = 64 * 1024;

pub(super) struct Pipe {
    chunks: SyncSender<Vec<u8>>,
    outcomes: Receiver<io::Result<()>>,
    timeout: Duration,
    has_stalled: bool,
}

impl Pipe {
    pub(super) fn new(mut sink: impl Write + Send + 'static, timeout: Duration) -> io::Result<Self> {
        // Each chunk is awaited before the next.
        let (chunks, to_write) = mpsc::sync_channel::<Vec<u8>>(1);
        let (written, outcomes) = mpsc::sync_channel(1);
        thread::Builder::new().spawn(move || to_write.iter().try_for_each(|it| written.send(sink.write_all(&it))))?;
        Ok(Self { chunks, outcomes, timeout, has_stalled: false })
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_LEN_MAX)];
        self.chunks.try_send(chunk.to_vec()).map_err(io::Error::other)?;
        // After a stall, the buffer's last write must not wait as long again.
        let timeout = if self.has_stalled { Duration::ZERO } else { self.timeout };
        let outcome = self.outcomes.recv_timeout(timeout);
        self.has_stalled |= outcome.is_err();
        match outcome {
            Ok(outcome) => outcome.map(|()| chunk.len()),
            Err(RecvTimeoutError::Timeout) => Err(failed(format!(
                "the output's reader has stalled for {:?}, and waiting would slow down the database: write to a file instead",
                self.timeout
            ))),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More than a pipe holds.
    fn bytes() -> Vec<u8> {
        (0..500_000_u32).flat_map(u32::to_le_bytes).collect()
    }

    #[test]
    fn a_reader_gets_every_byte_in_order() {
        let (reader, writer) = io::pipe().unwrap();
        let reading = thread::spawn(|| io::Read::bytes(io::BufReader::new(reader)).map(Result::unwrap).eq(bytes()));
        Pipe::new(writer, STALL_TIMEOUT).unwrap().write_all(&bytes()).unwrap();
        assert!(reading.join().unwrap());
    }

    #[test]
    fn a_reader_that_stalls_or_is_gone_fails_the_write() {
        let (_reader, writer) = io::pipe().unwrap();
        let error = Pipe::new(writer, Duration::from_millis(50)).unwrap().write_all(&bytes()).unwrap_err();
        assert!(error.to_string().contains("has stalled"), "{error}");

        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let error = Pipe::new(writer, STALL_TIMEOUT).unwrap().write_all(&bytes()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
