//! The program `cluster-durable`, which lists, exports, imports and removes groups while no node serves them.
//!
//! This file has the command line and the steps of each command. An export takes no lock: it checks before and after
//! that the group stands still. A command may be interrupted at any point, and no node then sees half a group.
//! `docs/durable-data.md` has the runbooks.
//!
//! `Archive` runs the SQL. An import fills a group that is hidden from nodes until `publish`. `hide` and
//! `abandon_import` mark a group as removed, and `sweep` deletes the rows of all such groups. A shard's *head* is the
//! row that each of its commits changes.

mod archive;
mod file;
mod group;
mod progress;
mod quiescence;
mod rows;

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, IsTerminal as _, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use cluster_manager::pool::in_words;
use cluster_manager::shards::SHARDS_MAX;

use crate::store::Options;
use archive::Archive;
use file::{Reader, Writer};
use group::{Counts, GroupRow, Header};
use progress::Progress;
use rows::Table;

/// Exports, imports and removes the groups of a store of durable state
#[derive(Debug, Parser)]
#[command(name = "cluster-durable", version, arg_required_else_help = true)]
struct Cli {
    /// postgres://USER:PASSWORD@HOST/DATABASE or sqlite:PATH
    #[arg(long, global = true, value_name = "URL", env = "DATABASE_URL", hide_env_values = true)]
    store: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the groups, and count their rows
    Groups,
    /// Write a stopped group to a new file, with its states, remembered ids, messages and timers
    Export {
        #[command(flatten)]
        source: Source,
        /// With -, it goes to standard output
        file: PathBuf,
    },
    /// Create a group from an export. No node sees it before it is whole
    Import {
        /// With -, it comes from standard input
        file: PathBuf,
        /// Its number of shards from now on, which your program must then give too [default: as before]
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX)))]
        shards: Option<u32>,
    },
    /// Delete a stopped group with all its data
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

fn failed(text: impl Into<String>) -> io::Error {
    io::Error::other(text.into())
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| failed(format!("{}: {error}", path.display()))
}

/// Writes to standard error, since standard output may be the export.
#[expect(clippy::print_stderr, reason = "this is a program for people")]
fn say(line: &str) {
    eprintln!("{line}");
}

/// Runs the program, which exits with 1 if it has failed, and with 2 if it was not understood.
#[must_use]
pub fn main() -> ExitCode {
    let Cli { store, command } = Cli::parse();
    let Some(url) = store else {
        say("error: name the store with --store, or in DATABASE_URL");
        return ExitCode::from(2);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(run(&url, command))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("error: {}", in_words(&error)));
            ExitCode::FAILURE
        }
    }
}

async fn run(url: &str, command: Command) -> io::Result<()> {
    match command {
        Command::Groups => list(&Archive::existing(url).await?).await,
        Command::Export { source, file } => export(&Archive::existing(url).await?, &source, &file).await,
        Command::Import { file, shards } => import(url, &file, shards).await,
        Command::Remove { source, yes } => remove(&Archive::existing(url).await?, &source, yes).await,
    }
}

async fn list(archive: &Archive) -> io::Result<()> {
    let groups = archive.groups().await?;
    if groups.is_empty() {
        say("the store has no group");
    }
    for GroupRow { name, id, shards, .. } in groups {
        let counts = archive.count(id).await?;
        writeln!(io::stdout(), "{name}: {shards} shards, {counts}")?;
    }
    Ok(())
}

fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if is_standard_stream(path) {
        return Ok(Box::new(io::stdin().lock()));
    }
    Ok(Box::new(BufReader::new(File::open(path).map_err(at(path))?)))
}

/// Creates a new file that only its owner can read.
fn create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(path).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => failed(format!("{} exists: remove it, or name another file", path.display())),
        _ => at(path)(error),
    })
}

async fn export(archive: &Archive, source: &Source, path: &Path) -> io::Result<()> {
    let group = archive.find(&source.group).await?;
    let counts = if is_standard_stream(path) {
        if io::stdout().is_terminal() {
            return Err(failed("an export is no text: name a file, or pipe it to a program"));
        }
        write_group(archive, source, &group, io::stdout().lock()).await?
    } else {
        let file = create(path)?;
        let written = write_group(archive, source, &group, &file).await;
        // A file that a signal leaves behind lacks its end, so no import takes it.
        written.and_then(|counts| file.sync_all().map(|()| counts)).inspect_err(|_| drop(fs::remove_file(path)))?
    };
    say(&format!("exported {}: {counts}", group.name));
    Ok(())
}

async fn write_group(archive: &Archive, source: &Source, group: &GroupRow, output: impl Write) -> io::Result<Counts> {
    let shards = quiescence::check_unserved(archive, group, source.beside_others).await?;
    let counts = archive.count(group.id).await?;
    let header = Header::new(group, &shards, counts);
    let mut writer = Writer::create(BufWriter::new(output), &header)?;
    let mut progress = Progress::new("exported", counts.total());
    for table in Table::ALL {
        let mut after = None;
        while progress.done() <= counts.total()
            && let Some(page) = archive.read(group.id, table, after.as_ref()).await?
        {
            writer.write(&Vec::from_iter(page.iter().map(|row| table.item(row, &shards))))?;
            progress.add(page.len());
            after = page.into_iter().next_back();
        }
    }
    // Every change moves a head, except for a message from another group.
    let is_unchanged = archive.shards(group.id).await? == shards && archive.count(group.id).await? == counts;
    if !is_unchanged || progress.done() != counts.total() {
        return Err(failed(
            "the group has changed meanwhile: stop all nodes that serve it or send to it, and try again",
        ));
    }
    writer.finish().map(|()| counts)
}

async fn import(url: &str, path: &Path, shards: Option<u32>) -> io::Result<()> {
    // The file is checked first, so that a wrong one creates no store.
    let (mut reader, header) = Reader::open(open(path)?).map_err(at(path))?;
    let archive = Archive::connect(url, Options::default()).await?;
    let header = Header { shards: shards.unwrap_or(header.shards), ..header };
    let Header { name, counts, .. } = &header;
    if archive.groups().await?.iter().any(|group| group.name == *name) {
        let advice = "see `cluster-durable groups`, and remove it first if that is meant";
        return Err(failed(format!("the store has a group {name:?} already: {advice}")));
    }
    let id = archive.begin_import(&header).await?;
    let imported = async {
        archive.sweep().await?;
        let mut progress = Progress::new("imported", counts.total());
        while let Some(items) = reader.read().map_err(at(path))? {
            progress.add(items.len());
            archive.write(rows::insertions(id, &header, items)).await?;
        }
        archive.publish(id, &header).await
    };
    if let Err(error) = imported.await {
        // If the clean-up fails too, the next import finishes it.
        let _ = archive.abandon_import(name, Some(id)).await.and(archive.sweep().await);
        return Err(error);
    }
    say(&format!("imported {name} into {} shards: {counts}", header.shards));
    Ok(())
}

async fn remove(archive: &Archive, source: &Source, is_confirmed: bool) -> io::Result<()> {
    // An interrupted import or removal leaves hidden rows, which must go even if no group is found below.
    if is_confirmed {
        archive.abandon_import(&source.group, None).await?;
        archive.sweep().await?;
    }
    let group = archive.find(&source.group).await?;
    let counts = archive.count(group.id).await?;
    if !is_confirmed {
        return Err(failed(format!("the group {:?} has {counts}: add --yes to delete them for good", group.name)));
    }
    quiescence::check_unserved(archive, &group, source.beside_others).await?;
    archive.hide(group.id).await?;
    archive.sweep().await?;
    say(&format!("removed {}: {counts}", group.name));
    Ok(())
}
