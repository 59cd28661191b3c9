//! A MariaDB server in a private temporary directory. It listens only on a socket there.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use outside_tools::{KilledOnDrop, wait};
use tempfile::TempDir;

use crate::session::{PATIENCE, Session};

pub(crate) struct MariaDb {
    _process: KilledOnDrop,
    dir: TempDir,
}

impl MariaDb {
    pub(crate) async fn new() -> Self {
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir().unwrap();
        // To MariaDB, a directory is a database.
        fs::create_dir(dir.path().join("guide")).unwrap();
        let log = dir.path().join("log");
        let mut command = Command::new("mariadbd");
        command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()));
        // Root must name itself, and for anyone else `--user` has no effect.
        command.args(["--no-defaults", "--skip-networking", "--skip-grant-tables", "--user=root"]);
        command.arg("--datadir").arg(dir.path()).arg("--socket").arg(dir.path().join("socket"));
        let process = command.stderr(File::create(&log).unwrap()).spawn().expect("install mariadb-server-core");
        let server = Self { _process: KilledOnDrop(process), dir };
        let with_log = |error| format!("{error}{}", fs::read_to_string(&log).unwrap());
        let answers = async || server.connect().run("DO 0;").await.map_err(with_log);
        wait::until(PATIENCE, Duration::from_millis(100), answers).await;
        server
    }

    pub(crate) fn connect(&self) -> Session {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "--batch", "--unbuffered", "--skip-column-names", "--skip-reconnect"]);
        client.args(["--host=localhost", "--protocol=socket", "--database=guide"]);
        client.arg("--socket").arg(self.dir.path().join("socket"));
        Session::new(client.into(), "SELECT ROW_COUNT();")
    }
}
