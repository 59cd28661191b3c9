//! One Restate server on loopback, without telemetry, and the service of `bench/restate`.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::http::Http;
use crate::{Failure, until};

pub(crate) struct Restate {
    ingress: SocketAddr,
    http: Http,
    _processes: [Child; 2],
    _dir: TempDir,
}

impl Restate {
    pub(crate) async fn start(server: &Path, service: &Path) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let listeners = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0"));
        let [node, admin, ingress, endpoint] = listeners.map(|listener| listener?.local_addr());
        let [node, admin, ingress, endpoint] = [node?, admin?, ingress?, endpoint?];
        let settings = format!(
            "disable-telemetry = true\nlog-filter = 'error'\nlisten-mode = 'tcp'\nbind-address = '{node}'\n\
             advertised-host = '127.0.0.1'\nadvertised-address = 'http://{node}'\n\
             [admin]\nbind-address = '{admin}'\n[ingress]\nbind-address = '{ingress}'\n"
        );
        std::fs::write(dir.path().join("restate.toml"), settings)?;
        let run = |program: &Path, argument: &str| {
            let mut command = Command::new(std::path::absolute(program)?);
            command.arg(argument).env_clear().env("DO_NOT_TRACK", "true").current_dir(&dir);
            let spawned = command.stdout(Stdio::null()).kill_on_drop(true).spawn();
            spawned.map_err(|error| Failure::from(format!("cannot run {}: {error}", program.display())))
        };
        let _processes = [run(server, "--config-file=restate.toml")?, run(service, &endpoint.to_string())?];
        let restate = Self { ingress, http: Http::new(), _processes, _dir: dir };
        let deployment = serde_json::json!({ "uri": format!("http://{endpoint}") });
        until(async || restate.http.post(&format!("http://{admin}/deployments"), "first", &deployment).await).await?;
        until(async || restate.deposit("first", "first").await).await?;
        Ok(restate)
    }

    pub(crate) async fn deposit(&self, account: &str, id: &str) -> Result<(), Failure> {
        let reply = self.http.post(&format!("http://{}/Account/{account}/deposit", self.ingress), id, &1).await?;
        let _balance: u64 = serde_json::from_slice(&reply)?;
        Ok(())
    }
}
