//! Switch-overs and fail-overs of three PostgreSQL servers under Patroni, while the wallet is under load.

use std::io;
use std::process::Stdio;

use outside_tools::free_port;
use outside_tools::postgres::{Postgres, USER};
use outside_tools::processes::{Processes, Signal};
use serde_json::{Value, json};

use crate::customers::Customers;
use crate::fleet::{Fleet, SMALL_CACHE};
use crate::http::Http;
use crate::{Failure, until};

const MEMBERS: [&str; 3] = ["p0", "p1", "p2"];

struct Patroni {
    processes: Processes,
    /// Has the members' files, and runs them as a user whom PostgreSQL accepts.
    home: Postgres,
    /// Those of each member's API and of its server.
    ports: Vec<[u16; 2]>,
    http: Http,
}

pub(crate) async fn run(rounds: u16) -> Result<(), Failure> {
    let mut patroni = Patroni::start().await?;
    let mut fleet = Fleet::new(Some(patroni.url()), &[]).await?;
    fleet.arguments.push(SMALL_CACHE.into());
    for name in ["a", "b", "c"] {
        fleet.start(name).await?;
    }
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    let changes = async {
        for round in 0..rounds {
            let change = if round % 2 == 0 { patroni.switch_over().await? } else { patroni.fail_over().await? };
            patroni.roles().await?;
            customers.report(&change, &fleet.settle().await?);
        }
        Ok(())
    };
    customers.endure(changes).await
}

impl Patroni {
    async fn start() -> Result<Self, Failure> {
        let ports = MEMBERS.iter().map(|_| Ok([free_port()?, free_port()?])).collect::<io::Result<_>>()?;
        let mut patroni =
            Self { processes: Processes::new()?, home: Postgres::without_data()?, ports, http: Http::new() };
        let [clients, peers] = [free_port()?, free_port()?].map(|port| format!("http://127.0.0.1:{port}"));
        let mut etcd = patroni.home.other_program("etcd");
        etcd.args([
            "--listen-client-urls",
            &clients,
            "--advertise-client-urls",
            &clients,
            "--listen-peer-urls",
            &peers,
        ]);
        etcd.args(["--initial-advertise-peer-urls", &peers, "--initial-cluster", &format!("default={peers}")]);
        patroni.processes.spawn("etcd", &mut etcd)?;
        for (index, name) in MEMBERS.into_iter().enumerate() {
            patroni.home.write(&format!("{name}.yml"), patroni.settings(index, &clients)?.to_string())?;
            patroni.start_member(name)?;
        }
        patroni.roles().await?;
        Ok(patroni)
    }

    fn settings(&self, index: usize, etcd: &str) -> io::Result<Value> {
        let [api, server] = self.ports[index].map(|port| format!("127.0.0.1:{port}"));
        let dir = self.home.host().join(MEMBERS[index]);
        let user = json!({ "username": USER });
        Ok(json!({
            "scope": "wallet",
            "name": MEMBERS[index],
            "restapi": { "listen": api, "connect_address": api },
            "etcd3": { "host": etcd.trim_start_matches("http://") },
            "watchdog": { "mode": "off" },
            "bootstrap": {
                "dcs": {
                    "ttl": 10, "loop_wait": 1, "retry_timeout": 4, "synchronous_mode": true, "synchronous_mode_strict": true,
                    "postgresql": { "use_pg_rewind": true },
                },
                "initdb": ["no-sync", { "auth": "trust" }],
            },
            "postgresql": {
                "listen": server, "connect_address": server, "data_dir": dir, "bin_dir": Postgres::find()?,
                "pgpass": dir.with_extension("pgpass"), "authentication": { "superuser": user, "replication": user },
                "parameters": { "unix_socket_directories": self.home.host(), "fsync": "off" },
            },
        }))
    }

    fn start_member(&mut self, name: &str) -> io::Result<()> {
        let mut member = self.home.other_program("patroni");
        self.processes.spawn(name, member.arg(format!("{name}.yml")).stdout(Stdio::null()))
    }

    fn url(&self) -> String {
        let hosts = Vec::from_iter(self.ports.iter().map(|[_, server]| format!("127.0.0.1:{server}")));
        format!("postgres://{USER}@{}/{USER}", hosts.join(","))
    }

    fn api(&self, index: usize, route: &str) -> String {
        format!("http://127.0.0.1:{}/{route}", self.ports[index][0])
    }

    /// Waits until one member says that it leads, one that it is the synchronous standby, and one that it is another.
    async fn roles(&mut self) -> Result<[usize; 2], Failure> {
        self.processes.check_alive()?;
        until(async || {
            let roles = [self.member_that_is("primary").await?, self.member_that_is("synchronous").await?];
            self.member_that_is("asynchronous").await.map(|_| roles)
        })
        .await
    }

    async fn member_that_is(&self, role: &str) -> Result<usize, Failure> {
        for index in 0..MEMBERS.len() {
            if self.http.get(&self.api(index, role)).await.is_ok() {
                return Ok(index);
            }
        }
        Err(format!("no member of Patroni is {role}").into())
    }

    async fn switch_over(&mut self) -> Result<String, Failure> {
        let [leader, standby] = self.roles().await?;
        let order = json!({ "leader": MEMBERS[leader], "candidate": MEMBERS[standby] });
        // Its answer may be that it does not know the outcome yet.
        let answer = self.http.post(&self.api(leader, "switchover"), "", &order).await;
        let promoted = until(async || self.http.get(&self.api(standby, "primary")).await).await;
        promoted.map_err(|error| format!("the switch-over said {answer:?}, and failed {error}"))?;
        Ok(format!("switch over to {}", MEMBERS[standby]))
    }

    async fn fail_over(&mut self) -> Result<String, Failure> {
        let name = MEMBERS[self.roles().await?[0]];
        self.processes.signal(name, Signal::KILL)?;
        self.processes.wait(name).await?;
        self.crash_server(name)?;
        let successor = until(async || self.member_that_is("primary").await).await?;
        self.start_member(name)?;
        Ok(format!("fail over to {}", MEMBERS[successor]))
    }

    fn crash_server(&self, name: &str) -> io::Result<()> {
        let mut stop = self.home.program("pg_ctl");
        stop.args(["stop", "--silent", "--mode=immediate", "--pgdata", name]).stderr(Stdio::null());
        stop.as_std_mut().status().map(drop)
    }
}

impl Drop for Patroni {
    /// The servers are no children of their members.
    fn drop(&mut self) {
        for name in MEMBERS {
            let _ = self.processes.signal(name, Signal::KILL);
            let _ = self.crash_server(name);
        }
    }
}
