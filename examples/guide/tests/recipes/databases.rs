//! Runs the service of `docs/durable/several-databases.md` as processes on real servers, with the page's commands.

use std::collections::BTreeMap;
use std::env;
use std::process::{Output, Stdio};
use std::time::Duration;

use cluster_manager::Token;
use outside_tools::postgres::Postgres;
use outside_tools::processes::{Processes, Signal};
use outside_tools::wait::{self, ensure};
use outside_tools::{free_port, report_missing, skip_without};
use tokio::process::Command;

use crate::fixtures::{TIMEOUT, in_time};

#[allow(clippy::map_err_ignore, reason = "it is a user's program")]
mod program {
    include!(block!("starting-the-instances-1.rust"));

    pub(super) fn run() {
        main().unwrap();
    }
}

/// An instance is this test again, in a process that has this variable.
const IS_INSTANCE: &str = "RECIPE_IS_INSTANCE";

const INTERVAL: Duration = Duration::from_millis(50);

const INSTANCES: [&str; 2] = ["a", "b"];

struct Service {
    processes: Processes,
    /// For the instances and the page's commands.
    variables: BTreeMap<&'static str, String>,
    addresses: BTreeMap<&'static str, String>,
}

impl Service {
    fn command(&self, program: impl AsRef<std::ffi::OsStr>, instance: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(&self.variables).env("HTTP_ADDRESS", &self.addresses[instance]);
        command.env("CLUSTER_NAME", instance).env("CLUSTER_BIND", "127.0.0.1:0");
        command.env("CLUSTER_ADMIN", format!("./{instance}.sock"));
        command.current_dir(self.processes.dir()).kill_on_drop(true);
        command
    }

    async fn start(&mut self, name: &'static str) {
        self.addresses.insert(name, format!("127.0.0.1:{}", free_port().unwrap()));
        let mut command = self.command(env::current_exe().unwrap(), name);
        command.args([std::thread::current().name().unwrap(), "--exact", "--include-ignored", "--nocapture"]);
        for (variable, _) in command.as_std().get_envs() {
            let variable = variable.to_str().unwrap();
            let is_on_page = include_str!(block!("starting-the-instances-2.sh")).contains(&format!(" {variable}="));
            assert!(is_on_page || ["PATH", "NEW_URL"].contains(&variable), "the page does not set {variable}");
        }
        command.env(IS_INSTANCE, "1").env("CLUSTER_RUNTIME_DIR", self.processes.dir()).stdout(Stdio::null());
        self.processes.spawn(name, &mut command).unwrap();
        self.until_health(name, "\"ready\":true").await;
    }

    async fn stop(&mut self, name: &str) {
        self.processes.signal(name, Signal::TERM).unwrap();
        assert!(self.processes.wait(name).await.unwrap().success(), "{}", self.processes.log(name).unwrap());
    }

    /// Stops all instances, runs commands, and starts the instances with this URL of the second database.
    async fn while_stopped(&mut self, commands: &str, second_url: String) {
        for name in INSTANCES {
            self.stop(name).await;
        }
        self.shell("a", commands).await;
        self.variables.insert("SECOND_DATABASE_URL", second_url);
        for name in INSTANCES {
            self.start(name).await;
        }
    }

    async fn run(&self, instance: &str, commands: &str) -> Output {
        in_time(self.command("/bin/sh", instance).args(["-ec", commands]).output()).await.unwrap()
    }

    async fn shell(&self, instance: &str, commands: &str) -> String {
        let output = self.run(instance, commands).await;
        assert!(output.status.success(), "{commands}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    async fn until_health(&self, instance: &str, part: &str) {
        wait::until(TIMEOUT, INTERVAL, async || {
            let health =
                String::from_utf8(self.run(instance, "curl -s -m 5 $HTTP_ADDRESS/readyz").await.stdout).unwrap();
            ensure(health.contains(part), self.processes.failure(instance, &format!("lacks {part} in {health}")))
        })
        .await;
    }

    /// Whether the page's check after a move says that an instance waits for its store.
    async fn waits_for_store(&self, instance: &str) -> bool {
        let output = self.run(instance, include_str!(block!("moving-a-group-to-another-server-2.sh"))).await;
        assert!(!output.stdout.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().contains("waits for its store")
    }

    /// Makes the page's deposits of 5 and 7, and returns the two answers.
    async fn deposit(&self, instance: &str) -> Vec<String> {
        let mut answers = Vec::new();
        for line in include_str!(block!("starting-the-instances-3.sh")).lines() {
            answers.push(self.shell(instance, line).await);
        }
        answers
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn tenants_on_two_servers_outlast_the_others_outage_a_restore_and_a_move() {
    if env::var_os(IS_INSTANCE).is_some() {
        return program::run();
    }
    skip_without!(POSTGRES, CURL);
    // Cargo puts test programs below `build`, and binaries beside it.
    let this = env::current_exe().unwrap();
    let programs = this.ancestors().find(|dir| dir.ends_with("build")).and_then(|dir| dir.parent()).unwrap();
    if let Some(program) = ["cluster", "cluster-durable"].iter().find(|name| !programs.join(name).exists()) {
        return report_missing(&format!("{program}, which `cargo xtask test` builds"));
    }
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(follow_the_page(path));
}

async fn follow_the_page(path: String) {
    let (mut first, mut second, new) = tokio::try_join!(Postgres::new(), Postgres::new(), Postgres::new()).unwrap();
    let variables = [
        ("PATH", path),
        ("CLUSTER_TOKEN", Token::generate().unwrap().reveal()),
        ("DATABASE_URL", first.url()),
        ("SECOND_DATABASE_URL", second.url()),
        ("NEW_URL", new.url()),
    ];
    let mut service = Service {
        processes: Processes::new().unwrap(),
        variables: variables.into(),
        addresses: [("a", String::new())].into(),
    };
    for line in include_str!(block!("starting-the-instances-2.sh")).lines().filter(|line| line.ends_with(" init")) {
        service.shell("a", line).await;
    }
    for name in INSTANCES {
        service.start(name).await;
    }
    assert_eq!([service.deposit("a").await, service.deposit("b").await], [["5", "7"], ["10", "14"]]);
    let states = "SELECT group_name, key, state FROM durable_json_states";
    assert_eq!(first.sql(states).await.unwrap(), "accounts-1|1000/ann|10");
    assert_eq!(second.sql(states).await.unwrap(), "accounts-2|2000/ann|14");
    service.shell("a", include_str!(block!("backing-up-each-database-1.sh"))).await;

    // One instance is replaced during the outage.
    second.crash();
    for name in INSTANCES {
        let is_lost = async || ensure(service.processes.log(name).unwrap().contains("durable_store_lost"), name);
        wait::until(TIMEOUT, INTERVAL, is_lost).await;
        service.shell(name, "curl -sf $HTTP_ADDRESS/readyz").await;
    }
    service.stop("b").await;
    service.start("b").await;
    let answers = service.deposit("b").await;
    assert!(answers[0] == "15" && answers[1].parse::<u64>().is_err(), "{answers:?}");

    first.crash();
    for name in INSTANCES {
        service.until_health(name, "\"ready\":false").await;
    }

    // All instances start while the database of `start` is down, so they find each other through the second.
    second.restart().await.unwrap();
    service.while_stopped("", second.url()).await;
    let answers = service.deposit("b").await;
    assert!(answers[0].parse::<u64>().is_err() && answers[1] == "21", "{answers:?}");
    first.restart().await.unwrap();
    assert_eq!([service.deposit("a").await, service.deposit("b").await], [["20", "28"], ["25", "35"]]);

    // The second tenant is back at 14.
    service.while_stopped(include_str!(block!("backing-up-each-database-2.sh")), second.url()).await;
    assert_eq!(service.deposit("a").await, ["30", "21"]);

    // The instances become ready with the old URL too.
    service.while_stopped(include_str!(block!("moving-a-group-to-another-server-1.sh")), second.url()).await;
    assert!(service.waits_for_store("b").await);
    service.while_stopped("", new.url()).await;
    drop(second);
    assert_eq!(service.deposit("b").await, ["35", "28"]);
    assert!(!service.waits_for_store("b").await);
    assert_eq!(new.sql(states).await.unwrap(), "accounts-2|2000/ann|28");
    service.processes.check_alive().unwrap();
}
