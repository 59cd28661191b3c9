//! One connection, through a database's own command-line client, so that the tests need no driver.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// Far above the page's timeouts, and below InnoDB's default wait for a lock, which is 50 s.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

pub(crate) struct Session {
    client: Child,
    answers: Lines<BufReader<ChildStdout>>,
    print_row_count: &'static str,
}

impl Session {
    /// The client must print nothing unasked, and exit at the first error.
    pub(crate) fn new(mut command: Command, print_row_count: &'static str) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut client = command.spawn().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
        let answers = BufReader::new(client.stdout.take().unwrap()).lines();
        Self { client, answers, print_row_count }
    }

    /// Returns how many rows the last statement has affected, or the client's error.
    pub(crate) async fn run(&mut self, sql: &str) -> Result<u64, String> {
        timeout(PATIENCE, self.exchange(sql)).await.unwrap_or_else(|_| panic!("blocked for {PATIENCE:?}: {sql}"))
    }

    async fn exchange(&mut self, sql: &str) -> Result<u64, String> {
        let input = format!("{sql}\n{}\n", self.print_row_count);
        if self.client.stdin.as_mut().unwrap().write_all(input.as_bytes()).await.is_ok()
            && let Some(rows) = self.answers.next_line().await.unwrap()
        {
            return Ok(rows.parse().unwrap());
        }
        let mut error = String::new();
        self.client.stderr.as_mut().unwrap().read_to_string(&mut error).await.unwrap();
        Err(error)
    }
}
