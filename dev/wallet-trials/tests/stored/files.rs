//! Copies of the stores in `dev/stored/RELEASE`, and this version's `cluster-durable`.
//!
//! A file `NAME.db` is a SQLite store. A file `NAME.sql` has the rows of a PostgreSQL store, whose schema is `schema.sql`.

use std::fs;
use std::path::{Path, PathBuf};

use outside_tools::postgres::Postgres;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::TIMEOUT;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../stored");

pub(crate) fn path_of(release: &str, file: &str) -> String {
    format!("{STORED}/{release}/{file}")
}

pub(crate) struct Stores {
    release: &'static str,
    dir: TempDir,
    /// It starts when the first store needs it.
    server: OnceCell<Postgres>,
}

impl Stores {
    pub(crate) fn of(release: &'static str) -> Self {
        Self { release, dir: tempfile::tempdir().unwrap(), server: OnceCell::new() }
    }

    /// Returns the URL of a store that does not exist yet, and is of the same kind as a file of this name.
    pub(crate) async fn empty(&self, file: &str) -> String {
        if file.ends_with(".db") {
            return format!("sqlite:{}", self.dir.path().join(file).display());
        }
        let server = self.server().await;
        server.sql(&format!("CREATE DATABASE {file:?}")).await.unwrap();
        server.url().replace("/postgres?", &format!("/{file}?"))
    }

    /// Returns the URL of a copy.
    pub(crate) async fn load(&self, file: &str) -> String {
        let url = self.empty(file).await;
        if let Some(path) = url.strip_prefix("sqlite:") {
            fs::write(path, fs::read(path_of(self.release, file)).unwrap()).unwrap();
        } else {
            let dump =
                ["schema.sql", file].map(|part| fs::read_to_string(path_of(self.release, part)).unwrap()).concat();
            self.sql(file, &dump).await;
        }
        url
    }

    /// Runs statements on the copy of a PostgreSQL store, and returns the bare rows.
    pub(crate) async fn sql(&self, file: &str, statements: &str) -> String {
        let mut psql = self.server().await.program("psql");
        psql.args(["-XAtq", "--dbname", file, "-c", statements]);
        output_of(psql).await.unwrap().trim().to_owned()
    }

    async fn server(&self) -> &Postgres {
        self.server.get_or_init(async || Postgres::new().await.unwrap()).await
    }
}

/// The program `cluster-durable`.
pub(crate) struct Tool(pub(crate) PathBuf);

impl Tool {
    /// `None` if only this package was built. The test is then reported as skipped.
    pub(crate) fn find() -> Option<Self> {
        let path = Path::new(env!("CARGO_BIN_EXE_wallet")).with_file_name("cluster-durable");
        if !path.exists() {
            outside_tools::report_missing("cluster-durable, which `cargo xtask test` builds");
            return None;
        }
        Some(Self(path))
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) async fn succeed(&self, url: &str, args: &[&str]) -> String {
        self.run(url, args).await.unwrap()
    }

    /// Runs a command that must fail with these words.
    pub(crate) async fn fail(&self, url: &str, args: &[&str], words: &str) {
        let said = self.run(url, args).await.expect_err(words);
        assert!(said.contains(words), "{args:?}: no {words:?} in {said}");
    }

    async fn run(&self, url: &str, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(&self.0);
        command.env_clear().env("DATABASE_URL", url).args(args);
        output_of(command).await
    }
}

/// Returns the standard output, or after a failure the standard error.
async fn output_of(mut command: Command) -> Result<String, String> {
    let output = timeout(TIMEOUT, command.kill_on_drop(true).output()).await.unwrap().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}
