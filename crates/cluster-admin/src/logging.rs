//! Logs go to standard error through a thread of their own: a reader that stalls loses lines, but never blocks the
//! agent.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::{Registry, reload};

use tracing_subscriber::prelude::*;

use crate::failure::Failure;
use crate::list::variable;
use crate::plain::plain;

/// Lines that may wait for a slow reader; further ones are lost.
const LINES_MAX: usize = 1_024;

/// Lines lost since the process started.
static LOST: AtomicU64 = AtomicU64::new(0);

/// How many lines were lost because the reader is too slow, or the disk full.
pub(crate) fn lines_lost() -> u64 {
    LOST.load(Ordering::Relaxed)
}

/// How much of the log is kept for a debug bundle: one or two thousand lines.
const RECENT_BYTES_MAX: usize = 256 * 1_024;

/// The end of the log, in whole lines. Locked only to add to it or to copy it.
static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// The latest lines, including those that a slow reader has lost.
pub(crate) fn recent() -> String {
    String::from_utf8_lossy(RECENT.lock().make_contiguous()).into_owned()
}

/// Adds a line, and drops the oldest ones to make room.
fn remember(recent: &mut VecDeque<u8>, line: &[u8]) {
    recent.extend(line);
    while recent.len() > RECENT_BYTES_MAX {
        let first_len = recent.iter().position(|byte| *byte == b'\n').map_or(recent.len(), |end| end + 1);
        recent.drain(..first_len);
    }
}

/// The queue of the writing thread, for callers that wait until everything is written.
static WRITER: OnceLock<SyncSender<Job>> = OnceLock::new();

/// A job for the writing thread.
#[derive(Debug)]
enum Job {
    Write(Vec<u8>),
    /// Confirms that everything queued before it has been written.
    Tell(SyncSender<()>),
}

/// Changes the log levels.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Starts logging. `CLUSTER_LOG` sets the levels, as in `CLUSTER_LOG=debug`, and `CLUSTER_LOG_FORMAT=json` writes each
/// line as an object. If the thread cannot be started, nothing is logged.
pub fn start() -> Result<(), Failure> {
    let variable = |name: &str| variable(name.as_ref()).unwrap_or_default().to_string_lossy().into_owned();
    let filter = filter(&variable("CLUSTER_LOG"))?;
    let as_json = match variable("CLUSTER_LOG_FORMAT").as_str() {
        "" | "text" => false,
        "json" => true,
        other => return Err(Failure::usage(format!("CLUSTER_LOG_FORMAT={other}: expected text or json"))),
    };
    let (jobs, waiting) = sync_channel::<Job>(LINES_MAX);
    let thread = std::thread::Builder::new().name("log".into()).spawn(move || {
        for job in waiting {
            match job {
                Job::Write(line) => {
                    LOST.fetch_add(io::stderr().write_all(&line).is_err().into(), Ordering::Relaxed);
                }
                Job::Tell(done) => drop(done.try_send(())),
            }
        }
    });
    if thread.is_ok() {
        // Set only here, once.
        let _ = WRITER.set(jobs.clone());
        let (subscriber, handle) = subscriber(filter, as_json, jobs);
        let installed = subscriber.try_init();
        installed.map_err(|e| Failure::new(format!("logging cannot be started: {e}")))?;
        // As above.
        let _ = FILTER.set(handle);
    }
    Ok(())
}

/// Formats the events that pass the filter, and queues their lines. The handle replaces the filter.
fn subscriber(
    filter: Targets,
    as_json: bool,
    jobs: SyncSender<Job>,
) -> (impl tracing::Subscriber + Send + Sync, reload::Handle<Targets, Registry>) {
    let lines = tracing_subscriber::fmt::layer().with_ansi(false);
    let lines = match as_json {
        true => lines.with_writer(Lines(jobs)).json().flatten_event(true).boxed(),
        false => lines.with_writer(move || OneLine(Lines(jobs.clone()))).boxed(),
    };
    let (filter, handle) = reload::Layer::new(filter);
    (tracing_subscriber::registry().with(filter).with(lines), handle)
}

/// Changes the log levels from now on; accepts what `CLUSTER_LOG` accepts.
pub(crate) fn change(levels: &str) -> Result<(), String> {
    let filter = understood(levels).map_err(|error| format!("{levels}: {error}; expected {LEVELS}"))?;
    let handle = FILTER.get().ok_or("this application sets its log levels itself: it has not called `init_logging`")?;
    handle.reload(filter).map_err(|error| error.to_string())
}

/// Describes the accepted levels, for error messages.
const LEVELS: &str = "a level (error, warn, info, debug, trace), or levels by target, as in info,cluster_pool=debug";

/// The crates of this library, and those of its dependencies that log. `cluster` is the agent, and the targets of events.
const QUIET_CRATES: &str = "cluster cluster_admin cluster_durable cluster_failure cluster_gossip cluster_grpc \
    cluster_identity cluster_lifeline cluster_manager cluster_pool cluster_raft cluster_replicas cluster_shards \
    cluster_testkit cluster_transport cluster_types deadpool_postgres h2 hickory_net hickory_proto hickory_resolver hyper \
    hyper_util mio openraft quinn quinn_proto quinn_udp rustls tokio_postgres tonic tower";

/// The application logs from `info` up, and the library its warnings. It also logs an application's start and stop, and the
/// result of reloading keys, because an operator has just asked for it.
fn default_filter() -> Targets {
    // A target matches by its beginning, so without the colons `tower` would also quieten an application `tower_defence`.
    let quiet = QUIET_CRATES.split(' ').map(|name| (format!("{name}::"), LevelFilter::WARN));
    let told = ["cluster::node", "cluster::reload"].map(|target| (target, LevelFilter::INFO));
    Targets::new().with_default(LevelFilter::INFO).with_targets(quiet).with_targets(told)
}

fn filter(levels: &str) -> Result<Targets, Failure> {
    if levels.is_empty() {
        return Ok(default_filter());
    }
    understood(levels).map_err(|error| Failure::usage(format!("CLUSTER_LOG={levels}: {error}; expected {LEVELS}")))
}

/// A mistyped level, or a filter by span, would be taken for the name of a target, and silence all others.
fn understood(levels: &str) -> Result<Targets, String> {
    let parts: Vec<&str> = levels.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    let is_known = |part: &str| !part.contains('[') && (part.contains('=') || part.parse::<LevelFilter>().is_ok());
    match parts.iter().find(|part| !is_known(part)) {
        Some(unknown) => Err(format!("{unknown:?} is not a log level")),
        None => parts.join(",").parse::<Targets>().map_err(|error| error.to_string()),
    }
}

/// Waits until all lines so far are written, but not for a reader that has stalled.
pub fn finish() {
    let (done, written) = sync_channel(1);
    let jobs = WRITER.get();
    // If the queue is full, the reader has stalled.
    if jobs.is_some_and(|jobs| jobs.try_send(Job::Tell(done)).is_ok()) {
        let _ = written.recv_timeout(Duration::from_millis(200));
    }
}

/// Makes a writer for each event.
#[derive(Debug, Clone)]
struct Lines(SyncSender<Job>);

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl Write for Lines {
    /// Each event arrives whole, in one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        remember(&mut RECENT.lock(), line);
        // If the queue is full, the line is lost and the agent goes on.
        if self.0.try_send(Job::Write(line.to_vec())).is_err() {
            LOST.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Keeps an event on one line, whatever a path or another node's text in it holds.
struct OneLine(Lines);

impl Write for OneLine {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = plain(&String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event))) + "\n";
        self.0.write(line.as_bytes()).map(|_all| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_whole_lines_are_remembered() {
        let (mut recent, line) = (VecDeque::new(), |n: usize| format!("{n:0999}\n"));
        (0..300).for_each(|n| remember(&mut recent, line(n).as_bytes()));
        assert!(recent == (300 - RECENT_BYTES_MAX / 1_000..300).map(line).collect::<String>().into_bytes());
    }

    #[test]
    fn lines_that_nobody_reads_in_time_are_counted() {
        let (lines, waiting) = sync_channel(LINES_MAX);
        let mut writer = Lines(lines);
        for _ in 0..LINES_MAX {
            writer.write_all(b"x").unwrap();
        }
        assert_eq!(lines_lost(), 0);
        writer.write_all(b"lost").unwrap();
        assert_eq!(lines_lost(), 1);
        assert_eq!(waiting.try_iter().count(), LINES_MAX, "the others are there");
    }

    #[test]
    fn by_default_only_the_library_and_its_dependencies_are_quiet() {
        use tracing::Level;
        let filter = filter("").unwrap();
        let lowest =
            |target| [Level::DEBUG, Level::INFO, Level::WARN].into_iter().find(|it| filter.would_enable(target, it));
        for target in
            ["shop", "shop::query", "cluster_of_mine", "tower_defence::map", "cluster::node", "cluster::reload"]
        {
            assert_eq!(lowest(target), Some(Level::INFO), "{target}");
        }
        for target in
            ["cluster::events", "cluster_manager::driver", "cluster_pool::client", "openraft::core", "quinn::endpoint"]
        {
            assert_eq!(lowest(target), Some(Level::WARN), "{target}");
        }
    }

    #[test]
    fn by_default_the_applications_lines_have_the_fields_of_its_spans() {
        for (as_json, query, part) in [(false, "query{id=7}", "scan{part=2}"), (true, r#""id":7"#, r#""part":2"#)] {
            let (jobs, waiting) = sync_channel(LINES_MAX);
            tracing::subscriber::with_default(subscriber(default_filter(), as_json, jobs).0, || {
                let _query = tracing::info_span!(target: "shop", "query", id = 7).entered();
                let _library = tracing::info_span!(target: "cluster_pool::router", "handle").entered();
                let _scan = tracing::info_span!(target: "shop::scan", "scan", part = 2).entered();
                tracing::info!(target: "shop", "begun");
                tracing::info!(target: "cluster_pool::client", "noise");
                tracing::warn!(target: "shop", "slow");
                tracing::warn!(target: "cluster_pool::client", "avoided");
            });
            let lines = Vec::from_iter(waiting.try_iter().map(|job| match job {
                Job::Write(line) => String::from_utf8(line).unwrap(),
                Job::Tell(_) => panic!("nobody waits for the writer"),
            }));
            assert_eq!(lines.len(), 3, "{lines:?}");
            for (line, words) in lines.iter().zip(["begun", "slow", "avoided"]) {
                assert!([words, query, part].iter().all(|it| line.contains(it)), "{line}");
            }
        }
    }

    #[test]
    fn levels_apply_by_target_whatever_the_spacing() {
        let filter = understood("info, cluster_pool=debug,").unwrap();
        assert!(filter.would_enable("cluster_pool::peer", &tracing::Level::DEBUG));
        assert!(filter.would_enable("quinn", &tracing::Level::INFO));
        assert!(!filter.would_enable("quinn", &tracing::Level::DEBUG));
        assert!(understood("[node]=debug").is_err());
    }
}
