//! Opens the pool's connections: dials all hosts at once, logs in, and chooses the newest primary.
//!
//! No connection may report a commit as done before the synchronous standbys have it. If `statement_timeout` or an
//! operator cancels the wait for a standby, PostgreSQL only warns, and then reports success. So [`drive`] ends the
//! connection at that warning, and the call fails and is repeated.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::types::internal::sync::Mutex;
use futures_util::TryFutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rustls::RootCertStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::lookup_host;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_postgres::config::SslMode;
use tokio_postgres::{AsyncMessage, CancelToken, Client, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

use super::errors::{describe, is_refused_by_rule};
use super::progress::{Progress, Step};
use super::schema::texts;
use super::server::Server;
use super::target::Target;
use crate::store::{StoreError, StoreErrorKind};

/// The first version of PostgreSQL with `vacuum_truncate` and `plan_cache_mode`.
const VERSION_MIN: u32 = 12;

/// The server's routine that warns of a cancelled wait. The warning has no code of its own, and its text is translated.
const STANDBY_WAIT: &str = "SyncRepWaitForLSN";

/// How long the other hosts may still take after one has refused for a reason that will not pass.
const AFTER_REFUSAL: Duration = Duration::from_secs(4);

/// How much longer the other hosts may take than the first that accepts writes, which may be a former primary.
const AFTER_SUCCESS: Duration = Duration::from_millis(250);

const CANCEL_TIMEOUT: Duration = Duration::from_millis(500);

/// The pauses before a refused password is tried again.
const LOGIN_BACKOFF: Doubling = Doubling::new(Duration::from_millis(500), Duration::from_secs(8));

pub(super) struct Connector {
    /// The parsed connection string.
    target: Target,
    system_roots: Arc<RootCertStore>,
    refused: Mutex<Option<Refused>>,
    /// Whether a primary will do whose transactions are read-only by default, if all other hosts are standbys.
    pub(super) accepts_read_only: bool,
}

/// The last login, if it has failed. Servers lock out users who try too often.
struct Refused {
    passwords: Vec<Option<Vec<u8>>>,
    error: StoreError,
    at: Instant,
    pause: Duration,
}

/// What the client presents to one host, and where it times its steps.
#[derive(Clone, Copy)]
struct Login<'a> {
    password: Option<&'a [u8]>,
    tls: &'a MakeRustlsConnect,
    progress: &'a Progress,
}

/// Orders the servers that accept writes: by the timeline, which each promotion raises, and then by the URL's order.
type Rank = (u32, usize);

pub(super) struct Connection {
    pub(super) client: Client,
    tls: MakeRustlsConnect,
    _driver: AbortOnDropHandle<()>,
}

/// Cancels the statement of a connection that has been closed.
pub(super) struct Canceller(CancelToken, MakeRustlsConnect);

impl Connection {
    pub(super) fn canceller(self) -> Canceller {
        Canceller(self.client.cancel_token(), self.tls)
    }
}

impl Canceller {
    pub(super) async fn cancel(self) {
        let _ = timeout(CANCEL_TIMEOUT, self.0.cancel_query(self.1)).await;
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StoreError> {
    spawn_blocking(work).await.map_err(|error| StoreErrorKind::Other.with(error.to_string()))
}

impl Connector {
    /// Fails if a file for TLS cannot be used.
    pub(super) async fn new(target: Target) -> Result<Self, StoreError> {
        let tls = target.tls.clone();
        let system_roots = blocking(move || tls.system_roots()).await?;
        let connector = Self { target, system_roots, refused: Mutex::default(), accepts_read_only: false };
        connector.tls().await.map(|_| connector)
    }

    pub(super) async fn connect(&self, progress: &Progress) -> Result<Connection, StoreError> {
        let Target { password, servers, common, .. } = &self.target;
        let passwords = progress.time(Step::Password, password.current(servers, common)).await?;
        let pause = match self.refused.lock().as_ref().filter(|last| last.passwords == passwords) {
            Some(last) if last.at.elapsed() < last.pause => return Err(last.error.clone()),
            last => LOGIN_BACKOFF.after(last.map_or(Duration::ZERO, |last| last.pause)),
        };
        let outcome = self.find_primary(&passwords, progress).await;
        let refusal = outcome.as_ref().err().filter(|error| error.kind() == StoreErrorKind::Login);
        *self.refused.lock() =
            refusal.map(|error| Refused { passwords, error: error.clone(), at: Instant::now(), pause });
        outcome
    }

    async fn tls(&self) -> Result<MakeRustlsConnect, StoreError> {
        let tls = self.target.tls.clone();
        let roots = Arc::clone(&self.system_roots);
        let config = blocking(move || tls.config(roots)).await?;
        config.map(MakeRustlsConnect::new).map_err(|why| StoreErrorKind::Invalid.with(why))
    }

    /// Dials all hosts at once: the driver would wait for ever for one that hangs after accepting the connection.
    async fn find_primary(&self, passwords: &[Option<Vec<u8>>], progress: &Progress) -> Result<Connection, StoreError> {
        let tls = progress.time(Step::TlsFiles, self.tls()).await?;
        let began = Instant::now();
        let mut attempts = FuturesUnordered::new();
        for (index, password) in passwords.iter().enumerate() {
            attempts.push(self.candidate(index, Login { password: password.as_deref(), tls: &tls, progress }));
        }
        let mut candidates = Vec::new();
        let mut errors = Vec::new();
        let mut deadline = None;
        loop {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline, attempts.next()).await.unwrap_or(None),
                None => attempts.next().await,
            };
            match next {
                Some(Ok(candidate)) => {
                    if candidates.is_empty() && !self.accepts_read_only {
                        // The other hosts get as long again as this one took, and a margin.
                        deadline = Some(Instant::now() + began.elapsed() + AFTER_SUCCESS);
                    }
                    candidates.push(candidate);
                }
                Some(Err(error)) => {
                    // A standby that is starting must not cut short a slow login at the primary.
                    if error.code().is_some() && !error.kind().is_transient() {
                        deadline.get_or_insert(Instant::now() + AFTER_REFUSAL);
                    }
                    errors.push(error);
                }
                None => break,
            }
        }
        // A read-only primary may be the database that the service has left for a host that does not answer now.
        let standbys = errors.iter().filter(|error| error.kind() == StoreErrorKind::ReadOnly).count();
        if self.accepts_read_only && standbys + 1 < passwords.len() {
            return Err(StoreErrorKind::ReadOnly
                .with("none of its hosts allows writes, and several could be the primary: name only the one that is"));
        }
        let newest = candidates.into_iter().max_by_key(|(rank, _)| *rank).map(|(_, connection)| connection);
        newest.ok_or_else(|| most_telling(errors))
    }

    /// Connects to the host with this index in the URL, if it accepts writes.
    async fn candidate(&self, index: usize, login: Login<'_>) -> Result<(Rank, Connection), StoreError> {
        let Target { servers, prefers_last, .. } = &self.target;
        let connection = self.first_writable(&servers[index], login).await?;
        let mut timeline = None;
        if servers.len() > 1 {
            // Not every provider allows the question.
            let file = texts(&connection.client, None, "SELECT pg_walfile_name(pg_current_wal_lsn())").await;
            timeline = file.ok().and_then(|file| u32::from_str_radix(file.first()?.get(..8)?, 16).ok());
        }
        let preference = if *prefers_last { index } else { servers.len() - index };
        Ok(((timeline.unwrap_or(0), preference), connection))
    }

    /// Tries the host's addresses in turn, since a name may stand for the primary and its standbys.
    async fn first_writable(&self, server: &Server, login: Login<'_>) -> Result<Connection, StoreError> {
        let mut errors = Vec::new();
        for server in login.progress.time(Step::LookUp, resolve(server)).await? {
            let check = |connection| {
                login.progress.time(Step::FirstStatement, check_server(connection, self.accepts_read_only))
            };
            match login.progress.time(Step::Login, self.log_in(&server, login)).and_then(check).await {
                Ok(connection) => return Ok(connection),
                Err(error) if is_wrong_password(&error) => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        Err(most_telling(errors))
    }

    /// Dials with each TLS mode that `sslmode` allows, and adds advice to a failure.
    async fn log_in(&self, server: &Server, login: Login<'_>) -> Result<Connection, StoreError> {
        let (first, fallback) = self.target.tls.attempts(server).split_first().expect("there is at least one");
        let mut error = match self.dial(server, *first, login).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };
        let may_be_about_tls = |error: &StoreError| error.kind() == StoreErrorKind::Tls || is_refused_by_rule(error);
        if let Some(mode) = fallback.first().filter(|_| may_be_about_tls(&error)) {
            match self.dial(server, *mode, login).await {
                Ok(connection) => return Ok(connection),
                Err(second) if may_be_about_tls(&second) => {}
                Err(second) => error = second,
            }
        }
        if login.password.is_none() && error.kind() == StoreErrorKind::Login && error.code().is_none() {
            return Err(error.advising(&self.target.password.advice_if_missing()));
        }
        match self.target.password.advice_if_wrong().filter(|_| is_wrong_password(&error)) {
            Some(advice) => Err(error.advising(&advice)),
            None => Err(self.target.tls.explain(error)),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the connection aborts the task when it is dropped")]
    async fn dial(&self, server: &Server, mode: SslMode, login: Login<'_>) -> Result<Connection, StoreError> {
        let mut config = self.target.common.clone();
        config.host(&server.host).port(server.port).ssl_mode(mode);
        if let Some(address) = server.address {
            config.hostaddr(address);
        }
        if let Some(password) = login.password {
            config.password(password);
        }
        let (client, connection) = config.connect(login.tls.clone()).await.map_err(describe)?;
        if let Some(engine) = unsupported_engine(|name| connection.parameter(name)) {
            return Err(StoreErrorKind::Invalid.with(format!(
                "it is {engine}, which lacks features that the store's procedures need: use PostgreSQL {VERSION_MIN} or later"
            )));
        }
        let _driver = AbortOnDropHandle::new(tokio::spawn(drive(connection)));
        Ok(Connection { client, tls: login.tls.clone(), _driver })
    }
}

/// Recognises an engine by the parameters of its greeting, since it may fail even the first statement.
fn unsupported_engine<'a>(parameter: impl Fn(&str) -> Option<&'a str>) -> Option<&'static str> {
    if parameter("crdb_version").is_some() {
        return Some("CockroachDB");
    }
    // YugabyteDB has no `ctid`, so it might serve without ever deleting a receipt.
    parameter("server_version")?.contains("-YB-").then_some("YugabyteDB")
}

fn is_wrong_password(error: &StoreError) -> bool {
    error.code() == Some("28P01")
}

/// Picks the error to report. A refusal, as of a password, says more than another host's silence.
fn most_telling(errors: Vec<StoreError>) -> StoreError {
    let weight = |error: &StoreError| (!error.kind().is_transient(), error.kind() != StoreErrorKind::Unreachable);
    errors.into_iter().max_by_key(weight).unwrap_or_else(|| StoreErrorKind::Unreachable.with("its name has no address"))
}

/// The server with each of its addresses.
async fn resolve(server: &Server) -> Result<Vec<Server>, StoreError> {
    if server.is_socket() || server.address.is_some() {
        return Ok(vec![server.clone()]);
    }
    let found = lookup_host((&*server.host, server.port)).await;
    let found =
        found.map_err(|error| StoreErrorKind::Unreachable.with(format!("error connecting to server: {error}")))?;
    Ok(found.map(|addr| Server { address: Some(addr.ip()), ..server.clone() }).collect())
}

/// Refuses a server that is too old, or that accepts no writes.
async fn check_server(connection: Connection, accepts_read_only: bool) -> Result<Connection, StoreError> {
    let query = "SELECT current_setting('server_version_num') || ' ' || current_setting('transaction_read_only')";
    let answer = texts(&connection.client, None, query).await?.concat();
    let (version, is_read_only) = answer.split_once(' ').unwrap_or_default();
    let major = version.parse().unwrap_or(0) / 10_000;
    if major < VERSION_MIN {
        return Err(
            StoreErrorKind::Invalid.with(format!("it has version {major}: use PostgreSQL {VERSION_MIN} or later"))
        );
    }
    let is_primary =
        async || Ok::<_, StoreError>(texts(&connection.client, None, "SELECT pg_is_in_recovery()").await? == ["f"]);
    if is_read_only == "on" && !(accepts_read_only && is_primary().await?) {
        return Err(
            StoreErrorKind::ReadOnly.with("the database does not allow writes: name the primary, or all its servers")
        );
    }
    Ok(connection)
}

/// Does the connection's I/O until it breaks, or until the server cancels a wait for a standby.
async fn drive(mut connection: tokio_postgres::Connection<Socket, impl AsyncRead + AsyncWrite + Unpin>) {
    while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
        let problem = match message {
            Ok(AsyncMessage::Notice(notice)) if notice.routine() == Some(STANDBY_WAIT) => {
                "a commit's wait for the synchronous standby was cancelled: see the standby".to_owned()
            }
            Ok(_) => continue,
            Err(error) => display_chain(&error),
        };
        tracing::warn!(problem, "a connection to PostgreSQL has ended");
        return;
    }
}
