//! Finds the password: from a callback, the URL, `password_file`, `PGPASSWORD` or libpq's `.pgpass`, in this order.
//!
//! A file or a callback is asked anew for each connection, so a password can be rotated without a restart.

use std::path::{Path, PathBuf};

use cluster_manager::pool::identity::internal::{display_chain, input};
use tokio_postgres::Config;

use super::fields::{Fields, Variables};
use super::server::Server;
use crate::store::options::PasswordCallback;
use crate::store::{StoreError, StoreErrorKind};

const FILE_MIB_MAX: u64 = 1;

#[derive(Clone)]
pub(super) struct Password {
    /// The callback overrides the source.
    pub(super) callback: Option<PasswordCallback>,
    source: Source,
}

#[derive(Clone)]
enum Source {
    Nowhere,
    Given(Vec<u8>),
    /// A file with nothing else in it.
    File(PathBuf),
    /// libpq's file, with a line for each server and user. As there, it may be missing.
    Table(PathBuf),
}

impl Password {
    /// Removes the password's settings from those of the connection string. `variables` reads the environment.
    pub(super) fn take(fields: &mut Fields, variables: Variables<'_>) -> Self {
        let table = fields.take("passfile").or_else(|| variables("PGPASSFILE")).map(PathBuf::from);
        let sources = [
            fields.take_bytes("password").map(Source::Given),
            fields.take("password_file").map(|path| Source::File(path.into())),
            variables("PGPASSWORD").map(|password| Source::Given(password.into())),
            table.or_else(|| Some(Path::new(&variables("HOME")?).join(".pgpass"))).map(Source::Table),
        ];
        Self { callback: None, source: sources.into_iter().flatten().next().unwrap_or(Source::Nowhere) }
    }

    /// The password for each server.
    pub(super) async fn current(
        &self,
        servers: &[Server],
        common: &Config,
    ) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let for_all = |password: Option<Vec<u8>>| Ok(vec![password; servers.len()]);
        if let Some(callback) = &self.callback {
            let failed = |error| {
                StoreErrorKind::Other.with(format!("the password's callback failed: {}", display_chain(&error)))
            };
            return for_all(Some(callback().await.map_err(failed)?.into()));
        }
        match &self.source {
            Source::Nowhere => for_all(None),
            Source::Given(password) => for_all(Some(password.clone())),
            Source::File(path) => {
                let unreadable =
                    |error| StoreErrorKind::Login.with(format!("cannot read the password_file {path:?}: {error}"));
                for_all(read(path).await.map_err(unreadable)?.lines().next().map(Vec::from))
            }
            Source::Table(path) => {
                let table = read(path).await.unwrap_or_default();
                let user = common.get_user().unwrap_or_default();
                let database = common.get_dbname().unwrap_or(user);
                Ok(servers.iter().map(|server| look_up(&table, server, database, user).map(Vec::from)).collect())
            }
        }
    }

    /// What to do if the server asks for a password, and there is none.
    pub(super) fn advice_if_missing(&self) -> String {
        match &self.source {
            Source::Table(path) if path.exists() => {
                format!("{path:?} cannot be read, or has no line for this server and user")
            }
            Source::File(path) => format!("the password_file {path:?} is empty"),
            _ => "give the password in the URL, in PGPASSWORD, or in a file with `password_file=PATH`".into(),
        }
    }

    /// Where to look if the server refuses the password.
    pub(super) fn advice_if_wrong(&self) -> Option<String> {
        match (&self.callback, &self.source) {
            (None, Source::File(path) | Source::Table(path)) => {
                Some(format!("the password is from {path:?}, with any spaces at the end of its line"))
            }
            _ => None,
        }
    }
}

async fn read(path: &Path) -> std::io::Result<String> {
    let path = path.to_owned();
    let bytes = tokio::task::spawn_blocking(move || input::read(&path, FILE_MIB_MAX)).await??;
    Ok(input::text(&bytes).map_err(std::io::Error::other)?.as_str().to_owned())
}

/// Lines have the form `HOST:PORT:DATABASE:USER:PASSWORD`, and the first that matches counts.
fn look_up(table: &str, server: &Server, database: &str, user: &str) -> Option<String> {
    let port = server.port.to_string();
    table.lines().filter(|line| !line.starts_with('#')).map(split).find_map(|line| {
        let [host, rest @ ..] = line.first_chunk::<4>()?;
        let matches = |given: &str, wanted: &str| given == "*" || given == wanted;
        let is_host = matches(host, &server.host) || (server.is_socket() && host == "localhost");
        let is_rest = rest.iter().zip([&*port, database, user]).all(|(given, wanted)| matches(given, wanted));
        line.get(4).filter(|_| is_host && is_rest).cloned()
    })
}

/// Splits a line at each colon that no backslash escapes.
fn split(line: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        let part = parts.last_mut().expect("it begins with one");
        match c {
            '\\' => part.push(chars.next().unwrap_or(c)),
            ':' => parts.push(String::new()),
            _ => part.push(c),
        }
    }
    parts
}
