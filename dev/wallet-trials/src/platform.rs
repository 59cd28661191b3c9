//! What platforms and databases do to replicas that have only a token and a URL, under load, on a temporary PostgreSQL.

use std::process::Stdio;
use std::time::Duration;

use clap::{Args, ValueEnum};
use outside_tools::postgres::{Postgres, USER};
use outside_tools::processes::Signal;
use tokio::time::{Instant, sleep};
use wallet::{Command, Outcome};

use crate::customers::Customers;
use crate::distance::Distance;
use crate::fleet::Fleet;
use crate::http::Http;
use crate::{Failure, until};

/// Longer than the failure timeout.
const LONG: Duration = Duration::from_secs(8);

#[derive(Args)]
pub(crate) struct Options {
    /// What to rehearse
    #[arg(default_values = ["rollouts", "losses", "outage", "strangers", "arbiters"])]
    parts: Vec<Part>,
    /// For how many seconds the database is down
    #[arg(long, default_value_t = 60)]
    outage: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// Scaling, the rollouts of Compose and of a Deployment, and a release that cannot load
    Rollouts,
    /// A kill, a pause, and a node that loses the database, behind PgBouncer. Needs pgbouncer
    Losses,
    /// Nodes that start before their database, and its outage
    Outage,
    /// A second cluster, a copy of the database, and a node that reaches no other
    Strangers,
    /// The manual's way from voters to the store, and back
    Arbiters,
    /// Wall clocks that are an hour ahead and behind. Needs libfaketime
    Clocks,
    /// A partition of equal halves. Needs nft, and a network namespace of its own: run it under `unshare --net`
    Partition,
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    for part in options.parts {
        let mut database = Postgres::new().await?;
        match part {
            Part::Rollouts => rollouts(&database).await?,
            Part::Losses => losses(&database).await?,
            Part::Outage => outage(&mut database, Duration::from_secs(options.outage)).await?,
            Part::Strangers => strangers(&database).await?,
            Part::Arbiters => arbiters(&database).await?,
            Part::Clocks => clocks(&database).await?,
            Part::Partition => partition(&database).await?,
        }
    }
    Ok(())
}

/// Returns their names.
async fn add(fleet: &mut Fleet, count: usize) -> Result<Vec<String>, Failure> {
    let mut started = Vec::new();
    for _ in 0..count {
        let name = fleet.new_name();
        started.push((fleet.launch(&name, &[]).await?, name));
    }
    for (url, name) in &started {
        fleet.admit(name, url).await?;
    }
    Ok(started.into_iter().map(|(_, name)| name).collect())
}

async fn rollouts(database: &Postgres) -> Result<(), Failure> {
    let mut fleet = Fleet::new(Some(database.url()), &[]).await?;
    let mut names = add(&mut fleet, 1).await?;
    let customers = Customers::new(&fleet);
    let events = async {
        names.extend(add(&mut fleet, 9).await?);
        customers.report_unharmed("scale to ten", &fleet.settle().await?)?;
        fleet.terminate(&names[..9]).await?;
        customers.report_unharmed("scale to one", &fleet.settle().await?)?;
        fleet.terminate(&names[9..]).await?;
        let old = add(&mut fleet, 3).await?;
        customers.report("scale to none, and three", &fleet.settle().await?);

        let mut new = Vec::new();
        for name in old {
            new.extend(add(&mut fleet, 1).await?);
            fleet.terminate(&[name]).await?;
        }
        customers.report_unharmed("rollout, one at a time", &fleet.settle().await?)?;
        add(&mut fleet, 3).await?;
        fleet.terminate(&new).await?;
        customers.report_unharmed("rollout, all at once", &fleet.settle().await?)?;

        let rights = "CREATE ROLE bad LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO bad;
            REVOKE UPDATE ON durable_shards FROM bad";
        database.sql(rights).await?;
        let url = database.url().replacen(&format!("{USER}@"), "bad@", 1);
        let bad = fleet.launch("bad", &[("DATABASE_URL", &url)]).await?;
        stays_unready(&fleet, ("bad", &bad), "permission denied for table durable_shards").await?;
        fleet.terminate(&["bad".into()]).await?;
        customers.report_unharmed("a release that cannot load", &fleet.settle().await?)
    };
    customers.endure(events).await
}

/// Waits until a node has logged this reason, and fails if it is ready then or in the next seconds.
async fn stays_unready(fleet: &Fleet, (name, url): (&str, &str), reason: &str) -> Result<(), Failure> {
    let says_so = async || match fleet.processes.log(name)? {
        log if log.contains(reason) => Ok(()),
        log => Err(format!("{name} does not say {reason:?}:\n{log}").into()),
    };
    until(says_so).await?;
    let (http, began) = (Http::new(), Instant::now());
    while began.elapsed() < LONG / 4 {
        if http.get(&format!("{url}/readyz")).await.is_ok() {
            return Err(format!("{name} is ready, although {reason:?}").into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn losses(database: &Postgres) -> Result<(), Failure> {
    let dir = database.host().display();
    let settings = format!(
        "[databases]\npostgres = host={dir} user={USER}\n[pgbouncer]\nunix_socket_dir = {dir}\nlisten_port = 6432\n\
         auth_type = any\npool_mode = transaction\nserver_reset_query_always = 1\n"
    );
    database.write("pooler.ini", settings)?;
    let _pooler = database.other_program("pgbouncer").args(["-q", "pooler.ini"]).kill_on_drop(true).spawn()?;
    let mut fleet = Fleet::new(Some(format!("{}&port=6432", database.url())), &[]).await?;
    let names = add(&mut fleet, 3).await?;
    let way = Distance::new(database, Duration::ZERO)?;
    let remote = fleet.launch("remote", &[("DATABASE_URL", &way.url())]).await?;
    fleet.admit("remote", &remote).await?;
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    let events = async {
        customers.report_unharmed("four nodes", &fleet.settle().await?)?;
        fleet.stop(&names[0], Signal::KILL).await?;
        customers.report("kill -9", &fleet.settle().await?);

        let paused = fleet.backends.borrow_mut().remove(&names[1]).ok_or("it is no backend")?;
        fleet.processes.signal(&names[1], Signal::STOP)?;
        let began = Instant::now();
        fleet.until_all_are_owned().await?;
        let event = format!("pause: served after {:.1?}", began.elapsed());
        fleet.processes.signal(&names[1], Signal::CONT)?;
        fleet.admit(&names[1], &paused).await?;
        customers.report(&event, &fleet.settle().await?);

        fleet.backends.borrow_mut().remove("remote");
        way.stall(2 * LONG);
        stays_unready(&fleet, ("remote", &remote), "the store has not renewed").await?;
        fleet.until_all_are_owned().await?;
        fleet.admit("remote", &remote).await?;
        customers.report("one loses the database", &fleet.settle().await?);
        Ok(())
    };
    customers.endure(events).await
}

async fn outage(database: &mut Postgres, span: Duration) -> Result<(), Failure> {
    let mut fleet = Fleet::new(Some(database.url()), &[]).await?;
    database.crash();
    for _ in 0..3 {
        let name = fleet.new_name();
        fleet.start(&name).await?;
    }
    let (name, url) = fleet.backends.borrow().clone().pop_first().ok_or("no node runs")?;
    stays_unready(&fleet, (&name, &url), "waits for its store").await?;
    database.restart().await?;
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    let events = async {
        let shares = fleet.settle_fully().await?;
        let before = customers.answers_in(LONG / 4).await;
        customers.report_unharmed("started before the database", &shares)?;
        database.crash();
        sleep(span).await;
        database.restart().await?;
        let began = Instant::now();
        fleet.until_all_are_owned().await?;
        let event = format!("outage: served after {:.1?}", began.elapsed());
        let after = customers.answers_in(LONG / 4).await;
        let later_shares = fleet.settle().await?;
        customers.report(&event, &later_shares);
        println!("goodput is then {} % of that before", 100 * after / before.max(1));
        if later_shares == shares { Ok(()) } else { Err("the outage has moved shards".into()) }
    };
    customers.endure(events).await
}

async fn strangers(database: &Postgres) -> Result<(), Failure> {
    let mut fleet = Fleet::new(Some(database.url()), &[]).await?;
    add(&mut fleet, 2).await?;
    let shares = fleet.settle_fully().await?;
    let customers = Customers::new(&fleet);
    let events = async {
        let mut other = Fleet::new(Some(database.url()), &[]).await?;
        let later = other.launch("later", &[]).await?;
        stays_unready(&other, ("later", &later), "has another token").await?;
        customers.report_unharmed("a second cluster", &fleet.settle().await?)?;

        let mut copy = database.other_program("/bin/sh");
        let programs = Postgres::find()?;
        copy.args(["-ec", "\"$0/createdb\" copy; \"$0/pg_dump\" postgres | \"$0/psql\" -Xq -v ON_ERROR_STOP=1 copy"]);
        let copied =
            copy.arg(programs).env("PGHOST", database.host()).env("PGUSER", USER).stdout(Stdio::null()).status();
        copied.await?.success().then_some(()).ok_or("the database cannot be copied")?;
        let mut staging = Fleet::new(Some(database.url().replacen("/postgres?", "/copy?", 1)), &[]).await?;
        add(&mut staging, 1).await?;
        staging.settle().await?;
        customers.report_unharmed("a copy with another token", &fleet.settle().await?)?;

        // This machine's other family of addresses is a network of its own.
        if std::net::UdpSocket::bind("[::1]:0").is_ok() {
            let apart = fleet.launch("apart", &[("CLUSTER_BIND", "[::1]:0")]).await?;
            stays_unready(&fleet, ("apart", &apart), "on UDP and TCP port").await?;
        } else {
            println!("this machine has no IPv6, so no node is kept apart");
        }
        let later_shares = fleet.settle().await?;
        customers.report_unharmed("a node that reaches no other", &later_shares)?;
        if later_shares == shares { Ok(()) } else { Err("strangers have moved shards".into()) }
    };
    customers.endure(events).await
}

async fn arbiters(database: &Postgres) -> Result<(), Failure> {
    let blocks = include_str!("../../../docs/operations/durable-services.md").split("```sql").skip(1);
    let [to_store, to_voters] = Vec::from_iter(blocks.filter_map(|block| block.split("```").next()))[..] else {
        return Err("the manual should have two statements".into());
    };
    let mut fleet = Fleet::new(Some(database.url()), &["a"]).await?;
    fleet.start("a").await?;
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    let events = async {
        fleet.voters = &[];
        let early = fleet.launch("early", &[]).await?;
        stays_unready(&fleet, ("early", &early), "voters are its arbiter").await?;
        customers.report_unharmed("a replica among voters", &fleet.settle().await?)?;
        fleet.terminate(&["a".into()]).await?;
        database.sql(to_store).await?;
        fleet.admit("early", &early).await?;
        let mut replicas = add(&mut fleet, 1).await?;
        customers.report("to the store", &fleet.settle().await?);

        replicas.push("early".into());
        fleet.terminate(&replicas).await?;
        database.sql(to_voters).await?;
        fleet.voters = &["a"];
        fleet.start("a").await?;
        customers.report("back to voters", &fleet.settle().await?);
        Ok(())
    };
    customers.endure(events).await
}

/// Without the customers, whose holds would expire an hour late.
async fn clocks(database: &Postgres) -> Result<(), Failure> {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    std::fs::metadata(&library).map_err(|error| format!("{library}: {error}"))?;
    let mut fleet = Fleet::new(Some(database.url()), &[]).await?;
    for (name, offset) in [("ahead", "+1h"), ("right", "+0"), ("behind", "-1h")] {
        let variables = [("LD_PRELOAD", &*library), ("FAKETIME", offset), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
        let url = fleet.launch(name, &variables).await?;
        fleet.admit(name, &url).await?;
    }
    let shares = fleet.settle_fully().await?;
    let (http, url) = (Http::new(), fleet.backends.borrow()["behind"].clone());
    let deposit_in_all = async |balance: u64| {
        for account in 0..100 {
            let reply = http
                .post(&format!("{url}/accounts/{account}"), &balance.to_string(), &Command::Deposit { amount: 1 })
                .await?;
            if serde_json::from_slice::<Outcome>(&reply)? != (Outcome::Done { balance }) {
                return Err::<_, Failure>(format!("account {account} should have {balance}: {reply:?}").into());
            }
        }
        Ok(())
    };
    deposit_in_all(1).await?;
    sleep(2 * LONG).await;
    (fleet.settle().await? == shares).then_some(()).ok_or("the clocks have moved shards")?;
    fleet.stop("ahead", Signal::KILL).await?;
    deposit_in_all(2).await?;
    fleet.terminate(&["right".into()]).await?;
    deposit_in_all(3).await?;
    println!("audit passed: all accounts are right after a kill and a stop, from {shares}");
    Ok(())
}

async fn partition(database: &Postgres) -> Result<(), Failure> {
    crate::check_isolation("it would change this machine's firewall")?;
    let mut fleet = Fleet::new(Some(database.url()), &[]).await?;
    let mut urls = Vec::new();
    for (name, port) in [("a", 7001), ("b", 7002), ("c", 7003), ("d", 7004)] {
        let url = fleet.launch(name, &[("CLUSTER_BIND", &format!("127.0.0.1:{port}"))]).await?;
        fleet.admit(name, &url).await?;
        urls.push(url);
    }
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    let events = async {
        // TCP does not say which node has sent it, so all of it is dropped.
        let cut = "add table inet cut; add chain inet cut input { type filter hook input priority 0; };
            add rule inet cut input udp sport { 7001, 7002 } udp dport != { 7001, 7002 } drop;
            add rule inet cut input udp sport != { 7001, 7002 } udp dport { 7001, 7002 } drop;
            add rule inet cut input udp sport { 7003, 7004 } udp dport != { 7003, 7004 } drop;
            add rule inet cut input udp sport != { 7003, 7004 } udp dport { 7003, 7004 } drop;
            add rule inet cut input tcp dport 7001-7004 drop";
        nft(cut).await?;
        let began = Instant::now();
        fleet.backends.borrow_mut().retain(|name, _| ["a", "b"].contains(&name.as_str()));
        fleet.until_all_are_owned().await?;
        let event = format!("cut: served after {:.1?}", began.elapsed());
        let shares = fleet.settle_fully().await?;
        for (name, url) in [("c", &urls[2]), ("d", &urls[3])] {
            stays_unready(&fleet, (name, url), "reaches the store but not").await?;
        }
        sleep(3 * LONG).await;
        (fleet.settle().await? == shares).then_some(()).ok_or("shards have moved during the partition")?;
        customers.report(&event, &shares);
        nft("delete table inet cut").await?;
        fleet.admit("c", &urls[2]).await?;
        fleet.admit("d", &urls[3]).await?;
        customers.report("healed", &fleet.settle().await?);
        Ok(())
    };
    customers.endure(events).await
}

async fn nft(commands: &str) -> Result<(), Failure> {
    let status = tokio::process::Command::new("nft").arg(commands).status().await?;
    if status.success() { Ok(()) } else { Err(format!("nft has ended with {status}").into()) }
}
