//! A PostgreSQL server in a private temporary directory. It listens only on a socket there, and ends with this process.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use std::{env, io};

use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

/// The name of the user, who needs no password, and of the database.
pub const USER: &str = "postgres";

/// PostgreSQL refuses to run as root, so root runs it as this user and group.
const NOBODY: u32 = 65_534;

const PATIENCE: Duration = Duration::from_secs(90);

/// Runs its arguments until its input ends. After SIGQUIT, PostgreSQL ends within five seconds, without a checkpoint.
const SUPERVISOR: &str = r#""$@" & read -r _; kill -QUIT $!; wait"#;

/// A running or crashed server. Dropping it removes its files.
#[derive(Debug)]
pub struct Postgres {
    /// Further arguments for its next start.
    pub options: Vec<String>,
    /// For its next start. Unless an option makes it listen on TCP, this only names its socket.
    pub port: u16,
    programs: PathBuf,
    dir: TempDir,
    is_root: bool,
    supervisor: Option<Child>,
}

impl Postgres {
    /// The directory with the server's programs: that in `CLUSTER_POSTGRES_BIN`, or else Debian's, or else one in `PATH`.
    ///
    /// # Errors
    /// PostgreSQL is not installed.
    pub fn find() -> io::Result<PathBuf> {
        if let Some(chosen) = env::var_os("CLUSTER_POSTGRES_BIN") {
            return Ok(chosen.into());
        }
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let path = env::var_os("PATH").unwrap_or_default();
        let mut dirs = versions.map(|version| version.path().join("bin")).chain(env::split_paths(&path));
        dirs.find(|dir| dir.join("initdb").is_file()).ok_or_else(|| {
            io::Error::other("`initdb` is neither in /usr/lib/postgresql nor in PATH: install the package postgresql")
        })
    }

    /// Creates an empty database, and starts its server.
    ///
    /// # Errors
    /// PostgreSQL is not installed, or does not start.
    pub async fn new() -> io::Result<Self> {
        let mut server = Self::without_data()?;
        server.check("initdb", &["--no-sync", "--auth=trust", "--username", USER]).await?;
        server.restart().await?;
        Ok(server)
    }

    /// Starts a standby of this server, which from then on acknowledges no commit without it. The standby acknowledges
    /// its own commits alone once it is [promoted](Self::promote).
    ///
    /// # Errors
    /// It does not start.
    pub async fn add_standby(&self) -> io::Result<Self> {
        let mut standby = Self::without_data()?;
        let source = format!("--dbname=host={} port={} application_name=standby", self.host().display(), self.port);
        standby
            .check(
                "pg_basebackup",
                &[&source, "--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"],
            )
            .await?;
        standby.restart().await?;
        self.set("synchronous_standby_names", "*").await?;
        self.until("SELECT sync_state FROM pg_stat_replication", "sync").await?;
        Ok(standby)
    }

    /// Makes a standby a primary.
    ///
    /// # Errors
    /// It is no standby.
    pub async fn promote(&self) -> io::Result<()> {
        self.sql("SELECT pg_promote()").await.map(drop)
    }

    /// Changes a setting for good, and waits until new sessions have it.
    ///
    /// # Errors
    /// The setting needs a restart, or is shown in another way.
    pub async fn set(&self, name: &str, value: &str) -> io::Result<()> {
        self.sql(&format!("ALTER SYSTEM SET {name} = '{value}'")).await?;
        self.sql("SELECT pg_reload_conf()").await?;
        self.until(&format!("SHOW {name}"), value).await
    }

    /// Waits until a query has this result.
    ///
    /// # Errors
    /// It takes too long, or the query fails.
    pub async fn until(&self, query: &str, result: &str) -> io::Result<()> {
        let began = Instant::now();
        while self.sql(query).await? != result {
            if began.elapsed() > PATIENCE {
                return Err(io::Error::other(format!("`{query}` did not give {result:?} within {PATIENCE:?}")));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Writes a file below [`host`](Self::host) that only the server's user can read.
    ///
    /// # Errors
    /// Its directory is missing.
    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        let path = self.host().join(name);
        fs::write(&path, bytes)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        chown(&path, Some(self.host().metadata()?.uid()), None)
    }

    /// Only its directory, in which [`program`](Self::program) runs others as the server's user.
    ///
    /// # Errors
    /// PostgreSQL is not installed.
    pub fn without_data() -> io::Result<Self> {
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
        let is_root = dir.path().metadata()?.uid() == 0;
        if is_root {
            chown(&dir, Some(NOBODY), Some(NOBODY))?;
        }
        Ok(Self { options: Vec::new(), port: 5432, programs: Self::find()?, dir, is_root, supervisor: None })
    }

    async fn check(&self, name: &str, args: &[&str]) -> io::Result<()> {
        let output = self.run(name, args).await?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("{name} failed: {}", String::from_utf8_lossy(&output.stderr))))
    }

    /// Starts the server anew, and waits until it accepts connections.
    ///
    /// # Errors
    /// It does not start. The error has its log.
    pub async fn restart(&mut self) -> io::Result<()> {
        self.crash();
        let log = self.host().join("log");
        let mut command = self.command(Path::new("/bin/sh"));
        command.args(["-c", SUPERVISOR, "sh"]).arg(self.programs.join("postgres"));
        // Commits outlast a crash of the server without fsync, as long as the machine stays up.
        command.args(["--listen_addresses=", "--fsync=off", "-k"]).arg(self.host()).args(&self.options);
        self.supervisor = Some(command.stdin(Stdio::piped()).stderr(File::create(&log)?).spawn()?);
        let began = Instant::now();
        while !self.run("pg_isready", &[]).await?.status.success() {
            if began.elapsed() > PATIENCE {
                let log = fs::read_to_string(log)?;
                return Err(io::Error::other(format!("PostgreSQL did not start within {PATIENCE:?}:\n{log}")));
            }
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Stops the server at once, so that its next start must recover from the log.
    pub fn crash(&mut self) {
        if let Some(mut supervisor) = self.supervisor.take() {
            // Waiting closes its standard input.
            let _ = supervisor.wait();
        }
    }

    /// The directory of its socket.
    #[must_use]
    pub fn host(&self) -> &Path {
        self.dir.path()
    }

    /// The URL of its database.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://{USER}@/{USER}?host={}", self.host().display())
    }

    /// Runs statements with `psql`, and returns the bare rows.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn sql(&self, statements: &str) -> io::Result<String> {
        let output = self.run("psql", &["-XAtq", "-c", statements]).await?;
        if !output.status.success() {
            return Err(io::Error::other(format!("{statements}: {}", String::from_utf8_lossy(&output.stderr))));
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// One of PostgreSQL's programs, set up for this server.
    #[must_use]
    pub fn program(&self, name: &str) -> tokio::process::Command {
        self.command(&self.programs.join(name)).into()
    }

    /// A program from `PATH` or `/usr/sbin`, set up in the same way.
    #[must_use]
    pub fn other_program(&self, name: &str) -> tokio::process::Command {
        let mut command = self.command(Path::new("/usr/bin/env"));
        command.env("PATH", format!("{}:/usr/sbin", env::var("PATH").unwrap_or_default())).arg(name);
        command.into()
    }

    async fn run(&self, name: &str, args: &[&str]) -> io::Result<Output> {
        let ended = timeout(PATIENCE, self.program(name).args(args).kill_on_drop(true).output()).await;
        let output = ended.unwrap_or_else(|elapsed| Err(elapsed.into()));
        output.map_err(|error| io::Error::other(format!("cannot run {name} in {}: {error}", self.host().display())))
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        // The user's variables could name another server.
        command.env_clear().envs([("LC_ALL", "C"), ("PGUSER", USER), ("PGDATA", "data")]);
        command.env("PGHOST", self.host()).env("PGPORT", self.port.to_string()).current_dir(self.host());
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}
