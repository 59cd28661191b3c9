//! Opens connections that never report a commit as done before the synchronous standbys have it.
//!
//! If `statement_timeout` or an operator cancels the wait for a standby, PostgreSQL only warns, and then reports success.
//! The connection ends at that warning, so the call fails and is repeated.

use std::future::poll_fn;
use std::time::Duration;

use cluster_manager::pool::in_words;
use deadpool_postgres::Connect;
use deadpool_postgres::tokio_postgres::{AsyncMessage, Client, Config, Connection, Error, Socket};
use futures_util::future::{BoxFuture, select_all, select_ok};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres_rustls::MakeRustlsConnect;

/// The warning has no code of its own, and its text is translated.
const STANDBY_WAIT: &str = "SyncRepWaitForLSN";

/// How long the other hosts may still take after one has refused.
const AFTER_REFUSAL: Duration = Duration::from_secs(4);

pub(super) struct Connector {
    pub(super) servers: Vec<Config>,
    pub(super) tls: MakeRustlsConnect,
}

impl Connect for Connector {
    #[expect(clippy::disallowed_methods, reason = "the pool aborts the task when it drops the connection")]
    fn connect(&self, _: &Config) -> BoxFuture<'_, Result<(Client, JoinHandle<()>), Error>> {
        Box::pin(async move {
            // All at once: the driver would wait for ever for one that hangs after accepting the connection.
            let attempts = self.servers.iter().map(|server| Box::pin(server.connect(self.tls.clone())));
            let (client, connection) = first_success(attempts.collect()).await?;
            Ok((client, tokio::spawn(drive(connection))))
        })
    }
}

/// If all fail, a server's refusal, as of a password, says more than another's silence.
async fn first_success<T>(mut attempts: Vec<impl Future<Output = Result<T, Error>> + Unpin>) -> Result<T, Error> {
    loop {
        let (outcome, _, others) = select_all(attempts).await;
        if outcome.is_ok() || others.is_empty() {
            return outcome;
        }
        if outcome.as_ref().is_err_and(|error| error.as_db_error().is_some()) {
            return match timeout(AFTER_REFUSAL, select_ok(others)).await {
                Ok(Ok((connected, _))) => Ok(connected),
                _ => outcome,
            };
        }
        attempts = others;
    }
}

async fn drive(mut connection: Connection<Socket, impl AsyncRead + AsyncWrite + Unpin>) {
    while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
        let problem = match message {
            Ok(AsyncMessage::Notice(notice)) if notice.routine() == Some(STANDBY_WAIT) => {
                "a commit's wait for the synchronous standby was cancelled: see the standby".to_owned()
            }
            Ok(_) => continue,
            Err(error) => in_words(&error),
        };
        tracing::warn!(problem, "a connection to PostgreSQL has ended");
        return;
    }
}
