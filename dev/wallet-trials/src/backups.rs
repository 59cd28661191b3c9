//! The time and the memory of a backup and a restore, beside those of `pg_dump` and `pg_restore`.
//!
//! The rows are made by SQL, in no order of their keys. The server syncs its commits, and each restore gets an empty
//! database. Memory is that of the client, as sampled while it runs. Both sides run without compression, and then with
//! that of gzip, which `pg_dump` has built in and a backup gets through a pipe.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use cluster_durable::store;
use outside_tools::postgres::Postgres;
use outside_tools::usage::peak_mib;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};
use wallet::{GROUP, SHARDS};

use crate::Failure;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(1_800);

/// A count and a checksum of the states, and the counts of the other rows.
const SUMMARY: &str = "SELECT count(*), sum(hashtext(encode(key || body, 'hex'))),
    (SELECT count(*) FROM durable_receipts), (SELECT count(*) FROM durable_messages) FROM durable_states";

#[derive(Args)]
pub(crate) struct Options {
    /// The program `cluster-durable`
    tool: PathBuf,
    /// The number of accounts. It first measures with a tenth of them
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
}

/// The lines are for bash, with the file in `$FILE`. The program takes the shell's place, so its memory is measured.
struct Compression {
    name: &'static str,
    of_dump: &'static str,
    backup: &'static str,
    restore: &'static str,
}

const COMPRESSIONS: [Compression; 2] = [
    Compression {
        name: "uncompressed",
        of_dump: "--compress=0",
        backup: r#"backup "$FILE""#,
        restore: r#"restore "$FILE""#,
    },
    Compression {
        name: "with gzip",
        of_dump: "--compress=6",
        // `pg_dump` syncs its file too. The run lasts until the pipe's reader has closed standard error.
        backup: r#"backup - > >(gzip -6 > "$FILE" && sync "$FILE")"#,
        restore: r#"restore - < <(gunzip < "$FILE")"#,
    },
];

struct Cost {
    seconds: f64,
    mib: f64,
}

pub(crate) async fn run(Options { tool, keys }: Options) -> Result<(), Failure> {
    for keys in [keys / 10, keys] {
        let mut server = Postgres::new().await?;
        server.options.push("--fsync=on".into());
        server.restart().await?;
        fill(&server, keys).await?;
        for compression in &COMPRESSIONS {
            println!("{keys} keys, of which a tenth have a remembered id and a timer, {}:", compression.name);
            compare(&server, &tool, compression).await?;
        }
    }
    Ok(())
}

async fn compare(server: &Postgres, tool: &Path, compression: &Compression) -> Result<(), Failure> {
    let ours = |line: &str, database: &str| {
        let url = server.url().replace("/postgres?", &format!("/{database}?"));
        let mut command = Command::new("bash");
        command.env_clear().env("DATABASE_URL", url).env("FILE", server.host().join("backup"));
        command.args(["-c", &format!(r#"exec "$0" {line}"#)]).arg(tool).stdin(Stdio::null());
        command
    };
    let arguments = ["--format=custom", compression.of_dump, "--file=dump"];
    let dump = measure(server, server.program("pg_dump").args(arguments)).await?;
    report("backup", &measure(server, &mut ours(compression.backup, "postgres")).await?, "pg_dump", &dump);

    server.sql("CREATE DATABASE theirs").await?;
    server.sql("CREATE DATABASE ours").await?;
    let arguments = ["--single-transaction", "--dbname=theirs", "dump"];
    let restore = measure(server, server.program("pg_restore").args(arguments)).await?;
    report("restore", &measure(server, &mut ours(compression.restore, "ours")).await?, "pg_restore", &restore);

    let restored = server.program("psql").args(["-XAt", "--dbname=ours", "-c", SUMMARY]).output().await?;
    if str::from_utf8(&restored.stdout)?.trim() != server.sql(SUMMARY).await? {
        return Err("the restored store differs from the original".into());
    }
    let mib = |name| server.host().join(name).metadata().map(|file| file.len() as f64 / f64::from(1 << 20));
    println!("  the backup has {:.1} MiB, and the dump {:.1} MiB", mib("backup")?, mib("dump")?);
    std::fs::remove_file(server.host().join("backup"))?;
    server.sql("DROP DATABASE theirs").await?;
    server.sql("DROP DATABASE ours").await?;
    Ok(())
}

/// The rows are about as long as the wallet's.
async fn fill(server: &Postgres, keys: u32) -> Result<(), Failure> {
    let group = store::connect(&server.url()).await?.open(GROUP, SHARDS, 1).await?.id;
    let key = "convert_to('account ' || left(md5(n::text), 6) || n, 'UTF8')";
    let id = "decode('0100000000' || md5(n::text), 'hex')";
    let body = "int4send(1) || int8send(n) || convert_to('balance ' || n % 9973 || ' holds last_hold', 'UTF8')";
    let tenth = format!("generate_series(1, {keys}, 10) n");
    let shard = format!("n / 10 % {SHARDS}");
    for statement in [
        format!("INSERT INTO durable_states SELECT {group}, {key}, {body} FROM generate_series(1, {keys}) n"),
        format!("INSERT INTO durable_receipts SELECT {group}, {shard}, n, {id}, {body} FROM {tenth}"),
        format!("INSERT INTO durable_messages SELECT {group}, {shard}, n, {id}, {key}, 0, {body} FROM {tenth}"),
        "VACUUM ANALYZE".to_owned(),
    ] {
        server.sql(&statement).await?;
    }
    Ok(())
}

async fn measure(server: &Postgres, command: &mut Command) -> Result<Cost, Failure> {
    // No run pays for the writes of the one before.
    server.sql("CHECKPOINT").await?;
    let program = command.as_std().get_program().display().to_string();
    let began = Instant::now();
    let child =
        command.stderr(Stdio::piped()).kill_on_drop(true).spawn().map_err(|error| format!("{program}: {error}"))?;
    let pid = child.id().ok_or("it has no process id")?;
    let mut mib = 0.0;
    let sample = async {
        while let Ok(peak) = peak_mib(pid) {
            mib = peak;
            sleep(SAMPLE_INTERVAL).await;
        }
    };
    let (output, ()) = tokio::join!(timeout(TIMEOUT, child.wait_with_output()), sample);
    let output = output??;
    if !output.status.success() {
        return Err(format!("{program} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(Cost { seconds: began.elapsed().as_secs_f64(), mib })
}

fn report(verb: &str, ours: &Cost, rival: &str, theirs: &Cost) {
    for (name, Cost { seconds, mib }) in [(rival, theirs), (verb, ours)] {
        println!("  {name:<10} {seconds:>7.2} s {mib:>6.1} MiB {:>6.2} x", seconds / theirs.seconds);
    }
}
