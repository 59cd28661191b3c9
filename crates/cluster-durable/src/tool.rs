//! The program `cluster-durable`, which creates, backs up, restores and moves stores, and exports, imports and removes groups.
//!
//! This file has the command line, and `docs/operations/backups.md` has the runbooks. A command may be killed at any
//! point, and no node then sees half a group. `roles.rs` says how a store records what is unfinished.
//!
//! These rules hold for all commands that open a store:
//!
//! - Each first names its store. It warns and changes nothing if `psql` could take the URL for another store, as with
//!   `PGPORT` set.
//! - A program that is older than the store's last migration warns, because its copies may lack that migration's data.
//! - `groups`, `backup` and `export --keep-open` only read, as do `remove` and `prune` without `--yes`. They accept a read-only
//!   primary if all other hosts of the URL answer as standbys.
//! - On SQLite, a command that only reads needs no right to write, and leaves no file behind. Another user than the
//!   service's reads a stopped store without locks, so that command fails if a node starts meanwhile.
//! - PostgreSQL's timeouts for statements, locks and transactions do not apply. If the server ends an idle session, the
//!   command connects again, unless the server has restarted or failed over.
//! - A command that needs stopped nodes begins at once after their orderly stop, if the store assigns the shards.
//!   Otherwise it first watches the store, for five seconds for each group and two more.
//!
//! A node that finds its group closed waits unready if it has `Settings::waits_for_store` or was started by `start`.
//! Otherwise `serve` returns the reason as an error.

mod archive;
mod backup;
mod change;
mod export;
mod file;
mod group;
mod init;
mod listing;
mod loader;
mod moving;
mod passwords;
mod pipe;
mod progress;
mod quiescence;
mod removal;
mod restore;
mod roles;
mod rows;
mod snapshot;
mod streams;
mod target;
mod undo;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::parser::ValueSource;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::shards::SHARDS_MAX;
use cluster_sites::internal::{Bug, PLANTING};

/// Creates, backs up, restores and moves a store of durable state
#[derive(Debug, Parser)]
#[command(name = "cluster-durable", version, arg_required_else_help = true)]
struct Cli {
    /// postgres://USER@HOST/DATABASE, sqlite:PATH, or env:NAME for the URL in that variable, which may have a password
    #[arg(long, global = true, value_name = "URL", env = "DATABASE_URL", hide_env_values = true)]
    store: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    OnStore(StoreCommand),
    /// Check that a backup or an export is whole, and list its groups. This needs no store
    Verify {
        /// With -, it comes from standard input
        file: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Let one new service create its groups here. Run it by hand, once for each service and database, and never from a manifest
    Init {
        /// Accept a store that has groups already, because a further service is to share it with theirs
        #[arg(long)]
        another_service: bool,
        /// Let a service create this removed group again, empty. Repeat it for other groups
        #[arg(long, value_name = "GROUP")]
        recreate: Vec<String>,
    },
    /// List the groups, count their rows, and show what is unfinished
    Groups,
    /// Write all groups, as they are at one moment, to a new file. The nodes may run
    Backup {
        /// With -, it goes to standard output
        file: PathBuf,
    },
    /// Create all groups of a backup. No node sees one before all are whole
    Restore {
        /// With -, it comes from standard input
        file: PathBuf,
        /// Delete the store's groups once the backup has been loaded. They must be stopped, and the backup must be of this store and have each
        #[arg(long)]
        replace: bool,
    },
    /// Move all groups of a stopped store to another store, or to other numbers of shards. If it is interrupted, run it again
    Move {
        /// The new store, written as for --store [default: the same]
        #[arg(long, value_name = "URL", required_unless_present = "shards")]
        to: Option<String>,
        /// A group's number of shards from now on, which your program must then give too. Repeat it for other groups
        #[arg(long, value_name = "GROUP=COUNT", value_parser = shards_of_group)]
        shards: Vec<(String, u32)>,
    },
    /// Take back the store's last move, unless a node has served its target
    UndoMove {
        /// The move's target [default: the same store]
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        /// Reopen this store without closing the target. You promise that no node can ever serve the target again
        #[arg(long, conflicts_with = "to")]
        target_is_lost: bool,
    },
    /// Delete the old rows that a finished move has kept. That move can then no longer be undone
    Prune {
        /// The move's target, unless that is this store. Nothing is deleted if it has lost a group, or rows of one that no node has served
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        /// Do not look at the target. You promise that the data is elsewhere, or no longer needed
        #[arg(long, conflicts_with = "to")]
        unchecked: bool,
        /// Do it. Without this, it only says what would be deleted, and exits with 1
        #[arg(long)]
        yes: bool,
    },
    /// Write a stopped group to a new file, with its states, remembered ids, messages and timers
    Export {
        #[command(flatten)]
        source: Source,
        /// With -, it goes to standard output
        file: PathBuf,
        #[command(flatten)]
        afterwards: Afterwards,
    },
    /// Let nodes serve a group again that `export --close` has closed. You promise that none serves an import of it
    Reopen {
        /// The group's name
        group: String,
    },
    /// Create a group from an export. No node sees it before it is whole
    Import {
        /// With -, it comes from standard input
        file: PathBuf,
        /// Its number of shards from now on, which your program must then give too [default: as before]
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX)))]
        shards: Option<u32>,
    },
    /// Delete a stopped group with all its data, or free a name that is closed
    Remove {
        #[command(flatten)]
        source: Source,
        /// Do it. Without this, it only says what would be lost
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Source {
    /// The group's name
    group: String,
    /// Let the store's other groups run. None of them may send to this one, or those messages are lost
    #[arg(long)]
    beside_others: bool,
}

// Neither is the default, because each would harm those who mean the other.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Afterwards {
    /// The group moves: close it here first, so that no node can write what the file lacks. If it is interrupted, run it again
    #[arg(long)]
    close: bool,
    /// The file is only a copy: change nothing here, and let nodes serve the group again
    #[arg(long)]
    keep_open: bool,
}

fn shards_of_group(text: &str) -> Result<(String, u32), String> {
    let parsed = text.rsplit_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed
        .filter(|(_, count)| (1..=SHARDS_MAX).contains(count))
        .ok_or_else(|| format!("give a group and a number from 1 to {SHARDS_MAX}, as in accounts=128"))
}

fn failed(text: impl Into<String>) -> io::Error {
    io::Error::other(text.into())
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| failed(format!("{}: {error}", crate::encoding::format::printable(&path.to_string_lossy())))
}

/// Set while standard error leads into the backup or the export, which any message would damage.
static IS_SILENT: AtomicBool = AtomicBool::new(false);

fn is_silent() -> bool {
    IS_SILENT.load(Ordering::Relaxed)
}

/// Writes to standard error, since standard output may be a backup. A closed terminal does not stop the work.
fn say(line: &str) {
    if !is_silent() {
        let _ = writeln!(io::stderr(), "{line}");
    }
}

/// Says that a copy will lack something, and fails if that cannot be said.
fn warn(line: &str) -> io::Result<()> {
    if is_silent() {
        return Err(failed(format!("{line}; to go on all the same, keep standard error out of the output")));
    }
    say(line);
    Ok(())
}

/// Reads the command line, and replaces each `env:NAME` by its URL.
fn parse() -> Result<Cli, clap::Error> {
    let matches = Cli::command().try_get_matches()?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    if matches.value_source("store") == Some(ValueSource::CommandLine) {
        passwords::resolve("--store", &mut cli.store)?;
    }
    if let Command::OnStore(
        StoreCommand::Move { to, .. } | StoreCommand::UndoMove { to, .. } | StoreCommand::Prune { to, .. },
    ) = &mut cli.command
    {
        passwords::resolve("--to", to)?;
    }
    Ok(cli)
}

/// Runs the program, which exits with 1 if it has failed, and with 2 if it was not understood.
pub fn main() -> ExitCode {
    let Cli { store, command } = match parse() {
        Ok(cli) => cli,
        Err(error) if passwords::hidden(&error.to_string()) == error.to_string() => error.exit(),
        Err(error) => return exit(2, error.to_string().trim_end()),
    };
    if let Command::OnStore(StoreCommand::Backup { file } | StoreCommand::Export { file, .. }) = &command
        && streams::is_stderr(file)
    {
        // This output would be refused. It may be an earlier backup, so even the reason must not be written.
        if streams::stderr_has_bytes() {
            return ExitCode::FAILURE;
        }
        IS_SILENT.store(true, Ordering::Relaxed);
    } else {
        let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(io::stderr);
        log.with_ansi(false).log_internal_errors(false).without_time().with_target(false).init();
    }
    // A test cannot reach this process's thread.
    let _planted = (PLANTING && std::env::var_os("PLANTED_TRUSTS_PHASE").is_some()).then(|| Bug::TrustsPhase.plant());
    let outcome = match (command, store) {
        (Command::Verify { file }, _) => listing::verify(&file),
        (Command::OnStore(command), Some(url)) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.and_then(|runtime| runtime.block_on(run(&url, command)))
        }
        (Command::OnStore(_), None) => {
            let problem = "error: name the store with --store, or in DATABASE_URL; a service that has no URL uses sqlite:durable.db";
            return exit(2, problem);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => exit(1, &format!("error: {}", display_chain(&error))),
    }
}

/// This also writes into an output, which is of no use after a failure.
fn exit(code: u8, problem: &str) -> ExitCode {
    let _ = writeln!(io::stderr(), "{}", passwords::hidden(problem));
    ExitCode::from(code)
}

async fn run(url: &str, command: StoreCommand) -> io::Result<()> {
    match command {
        StoreCommand::Init { another_service, recreate } => init::run(url, another_service, &recreate).await,
        StoreCommand::Groups => listing::groups(url).await,
        StoreCommand::Backup { file } => backup::backup(url, &file).await,
        StoreCommand::Restore { file, replace } => restore::restore(url, &file, replace).await,
        StoreCommand::Move { to, shards } => moving::run(url, to.as_deref(), &shards).await,
        StoreCommand::UndoMove { target_is_lost: true, .. } => undo::without_target(url).await,
        StoreCommand::UndoMove { to, .. } => undo::run(url, to.as_deref().unwrap_or(url)).await,
        StoreCommand::Prune { to, unchecked, yes } => removal::prune(url, to.as_deref(), unchecked, yes).await,
        StoreCommand::Export { source, file, afterwards } => export::run(url, &source, &file, afterwards.close).await,
        StoreCommand::Reopen { group } => export::reopen(url, &group).await,
        StoreCommand::Import { file, shards } => restore::import(url, &file, shards).await,
        StoreCommand::Remove { source, yes } => removal::remove(url, &source, yes).await,
    }
}
