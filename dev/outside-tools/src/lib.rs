//! The programs from outside that tests run. A test that lacks one says so and passes, unless `CLUSTER_REQUIRE_TOOLS`
//! is set, as it is in the gate.
//!
//! Tests in real time also share [`KilledOnDrop`], the waits in [`wait`], and the report to their [`stage`].
//! Tests that may abort use [`in_child_process`], and those of parsers [`check_parser`].

mod child;
mod damage;
pub mod openssl;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "processes")]
pub mod processes;
mod size;
pub mod stage;
pub mod usage;
pub mod wait;

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write;
use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::sync::OnceLock;

pub use child::{KilledOnDrop, in_child_process};
pub use damage::check_parser;
pub use size::{first_of, sized};

/// Returns from a test unless all these tools are installed.
#[macro_export]
macro_rules! skip_without {
    ($($tool:ident),+) => {
        if $($crate::$tool.is_missing())|+ {
            return;
        }
    };
}

/// macOS has LibreSSL under this name, which lacks Ed25519.
pub static OPENSSL: Tool = Tool::new("OpenSSL 3 or later", "openssl version | grep '^OpenSSL [3-9]'");
/// Runs the recipes in Python.
pub static PYTHON: Tool =
    Tool::new("Python 3.10 or later", "python3 -c 'import sys; sys.exit(sys.version_info < (3, 10))'");
/// Generates a client of the agent.
pub static OPENAPI_PYTHON_CLIENT: Tool = Tool::new("openapi-python-client", "command -v openapi-python-client");
/// Draws pages.
pub static CHROMIUM: Tool = Tool::new("chromium", "chromium --version");
/// Operates pages.
pub static CHROMEDRIVER: Tool = Tool::new("chromedriver", "chromedriver --version");
/// Balances load in a recipe.
pub static HAPROXY: Tool = Tool::new("haproxy", "haproxy -v");
/// Asks the agent in recipes.
pub static CURL: Tool = Tool::new("curl", "curl --version");
/// Reads JSON in recipes.
pub static JQ: Tool = Tool::new("jq", "jq --version");
/// Finds the workers of HAProxy.
pub static PGREP: Tool = Tool::new("pgrep", "command -v pgrep");
/// A server for `postgres::Postgres`.
pub static POSTGRES: Tool = Tool::new("PostgreSQL", "ls /usr/lib/postgresql/*/bin/initdb || command -v initdb");
/// Pools connections to PostgreSQL.
pub static PGBOUNCER: Tool = Tool::new("pgbouncer", "PATH=$PATH:/usr/sbin pgbouncer --version");
/// Scrapes metrics, and evaluates the alerts.
pub static PROMETHEUS: Tool = Tool::new("prometheus", "prometheus --version");
/// Backs a file up in a runbook.
pub static SQLITE: Tool = Tool::new("sqlite3", "sqlite3 --version");
/// Gives a command a terminal.
pub static SCRIPT: Tool = Tool::new("`script` of util-linux", "script --version");
/// Gives a script a small or a read-only disk that no other process sees.
pub static UNSHARE: Tool =
    Tool::new("`unshare` with user namespaces", "unshare --map-root-user --mount mount -t tmpfs none /tmp");
/// Bounds the wait for a script. macOS lacks it.
pub static TIMEOUT: Tool = Tool::new("`timeout` of coreutils", "timeout 10 true");

/// A program that may not be installed.
#[derive(Debug)]
pub struct Tool {
    name: &'static str,
    /// A line for the shell that succeeds if the tool is usable.
    probe: &'static str,
    is_installed: OnceLock<bool>,
}

impl Tool {
    const fn new(name: &'static str, probe: &'static str) -> Self {
        Self { name, probe, is_installed: OnceLock::new() }
    }

    /// Whether the running test has to be skipped, which is then [reported](report_missing).
    pub fn is_missing(&self) -> bool {
        let probe = || Command::new("sh").args(["-c", self.probe]).output().is_ok_and(|done| done.status.success());
        let is_missing = !self.is_installed.get_or_init(probe);
        if is_missing {
            report_missing(self.name);
        }
        is_missing
    }
}

/// Says that the running test is skipped. nextest hides the output of a test that passes, so `cargo xtask test` names a
/// file for these lines in `CLUSTER_SKIPPED_TESTS`.
///
/// # Panics
/// If `CLUSTER_REQUIRE_TOOLS` is set.
pub fn report_missing(tool: &str) {
    let is_required = std::env::var_os("CLUSTER_REQUIRE_TOOLS").is_some();
    assert!(
        !is_required,
        "CLUSTER_REQUIRE_TOOLS is set, and this test needs {tool}: install it, and put it on the PATH"
    );
    let line = format!("skipped for lack of {tool}: {}\n", std::thread::current().name().unwrap_or("a test"));
    let written = match std::env::var_os("CLUSTER_SKIPPED_TESTS") {
        Some(path) => File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes())),
        // Unlike `eprint!`, this is not captured by `cargo test`.
        None => std::io::stderr().write_all(line.as_bytes()),
    };
    written.expect("the skipped test can be reported");
}

/// A port of loopback that is free now over TCP and UDP, for a program that cannot bind port 0.
///
/// # Errors
/// None is free.
pub fn free_port() -> std::io::Result<u16> {
    // Below the ports that the kernel hands out, so that no other test is given it before the program binds it.
    let draw = |attempt: u32| 20_000 + (RandomState::new().hash_one(attempt) % 12_000) as u16;
    let is_free =
        |port: &u16| TcpListener::bind(("127.0.0.1", *port)).and(UdpSocket::bind(("127.0.0.1", *port))).is_ok();
    (0..100).map(draw).find(is_free).ok_or_else(|| std::io::Error::other("no port of loopback is free"))
}
