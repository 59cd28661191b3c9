//! What Docker does to replicas. Each function checks that its event has happened, and waits for the recovery.

use std::time::Duration;

use outside_tools::processes::PATIENCE;
use tokio::time::{sleep, timeout};

use super::container::Container;
use super::project::{Project, docker};
use super::replicas::{POLL_INTERVAL, Replicas, endure};
use super::require;
use crate::containers::begin_upload;
use crate::fleet::until_all_are_owned;
use crate::{Failure, until};

const NEXT_IMAGE: &str = "cluster-suite/wallet:next";

const MEMORY_MIB: usize = 96;

/// For this long a replica that has lost its shards stays short of memory, so that the kernel may still kill it.
const STALL: Duration = Duration::from_secs(20);

/// How much time the quota has to withhold from a replica: more than the failure timeout.
const WITHHELD: Duration = Duration::from_secs(7);

pub(super) async fn example(project: &Project) -> Result<(), Failure> {
    let printed = project.follow_manual("Three wallets", &[]).await?;
    require(printed.contains(r#""balance":100"#), format!("the manual's deposit is not done: {printed}"))?;
    let events = async |replicas: &Replicas<'_>| {
        // This kill is not timed, because these replicas have no port for metrics.
        let victim = project.container("service").await?;
        docker(&["kill", &victim.id]).await?;
        replicas.recover("kill", 2).await?;
        docker(&["start", &victim.id]).await?;
        replicas.recover("start again", 3).await?;
        replicas.backends.take();
        project.compose(&["down"]).await?;
        project.compose(&["up", "--detach"]).await?;
        replicas.recover("down, and up again", 3).await
    };
    endure(project, 3, events).await
}

pub(super) async fn scale(replicas: &Replicas<'_>) -> Result<(), Failure> {
    let are_published = replicas.backends.borrow().values().all(|url| url.starts_with("http://127.0.0.1:"));
    require(are_published, "the replicas' ports are not published")?;
    for count in [5, 1] {
        replicas.project.compose(&["up", "--detach", &format!("--scale=service={count}")]).await?;
        replicas.recover(&format!("scale to {count}"), count).await?;
    }
    let last = replicas.victim("service").await?;
    docker(&["stop", &last.id]).await?;
    require(last.fact(".State.ExitCode").await? == "0", "the last replica has not stopped in order")?;
    docker(&["start", &last.id]).await?;
    replicas.recover("stop, and start", 1).await
}

pub(super) async fn update(replicas: &Replicas<'_>) -> Result<(), Failure> {
    let project = replicas.project;
    let outage = async {
        while replicas.balance().await? > 0 {
            sleep(POLL_INTERVAL).await;
        }
        Err::<String, Failure>("no replica was ready during the manual's update".into())
    };
    tokio::select! {
        failed = outage => failed?,
        done = project.follow_manual("Updating with Compose", &[("IMAGE", NEXT_IMAGE)]) => done?,
    };
    replicas.recover("the manual's update", 3).await?;
    require(count_updated(project).await? == 3, "replicas still have the former image")?;

    replicas.backends.take();
    project.compose(&["up", "--detach"]).await?;
    replicas.recover("back, by a plain `up`", 3).await?;
    require(count_updated(project).await? == 0, "replicas still have the new image")
}

async fn count_updated(project: &Project) -> Result<usize, Failure> {
    let mut count = 0;
    for container in project.containers(&["service"]).await? {
        count += usize::from(container.fact(".Config.Image").await? == NEXT_IMAGE);
    }
    Ok(count)
}

pub(super) async fn kill(replicas: &Replicas<'_>, service: &str) -> Result<(), Failure> {
    let count = replicas.backends.borrow().len();
    let victim = replicas.victim(service).await?;
    let milliseconds = victim.kill(until_all_are_owned(&replicas.backends)).await?;
    let event = milliseconds.map_or_else(|| "kill: not timed".to_owned(), |ms| format!("kill: served after {ms} ms"));
    replicas.recover(&event, count - 1).await?;
    docker(&["start", &victim.id]).await?;
    replicas.recover("start again", count).await
}

pub(super) async fn pause(replicas: &Replicas<'_>) -> Result<(), Failure> {
    // Customers call it until the balancer notices, so it wakes up with requests that they have since repeated elsewhere.
    let victim = replicas.project.container("service").await?;
    docker(&["pause", &victim.id]).await?;
    replicas.recover("pause", 2).await?;
    docker(&["unpause", &victim.id]).await?;
    replicas.recover("unpause", 3).await
}

/// The kernel either kills the replica, or stalls it by evicting its program's pages again and again.
pub(super) async fn memory(replicas: &Replicas<'_>) -> Result<(), Failure> {
    let victim = replicas.victim("service").await?;
    limit_memory(&victim, MEMORY_MIB).await?;
    let stall = async {
        until_all_are_owned(&replicas.backends).await?;
        sleep(STALL).await;
        until(async || is_out_of_memory(&victim).await).await
    };
    tokio::select! {
        restarted = upload_until_restart(&victim) => restarted?,
        stalled = stall => stalled?,
    }
    limit_memory(&victim, 4 * MEMORY_MIB).await?;
    // `--until` is rounded down to a whole second.
    sleep(Duration::from_secs(1)).await;
    let own = format!("--filter=container={}", victim.id);
    let kills = docker(&["events", "--since=10m", "--until=0s", "--filter=event=oom", &own]).await?;
    let was_restarted = victim.fact(".RestartCount").await? != "0";
    if kills.is_empty() {
        require(!was_restarted, "the replica has exited, but Docker reports no `oom` event")?;
    } else {
        replicas.may_restart.replace(Some(victim.id));
    }
    replicas.recover(if was_restarted { "out of memory: killed" } else { "out of memory: stalled" }, 3).await
}

/// Cached files alone can fill a cgroup, so most of the memory must be of a kind that the kernel cannot evict.
async fn is_out_of_memory(container: &Container) -> Result<(), Failure> {
    sleep(POLL_INTERVAL).await;
    let (total, anonymous) = container.memory_mib().await?;
    require(
        total >= MEMORY_MIB - 2 && anonymous >= MEMORY_MIB * 2 / 3,
        format!("the replica has lost its shards, but uses only {total} MiB, of which {anonymous} are anonymous"),
    )
}

async fn limit_memory(container: &Container, mebibytes: usize) -> Result<(), Failure> {
    let limit = format!("{mebibytes}m");
    docker(&["update", "--memory", &limit, "--memory-swap", &limit, &container.id]).await.map(drop)
}

async fn upload_until_restart(wallet: &Container) -> Result<(), Failure> {
    let mut uploads = Vec::new();
    while uploads.len() < 2 * MEMORY_MIB {
        // An error means that the process has ended.
        let Ok(upload) = timeout(PATIENCE, begin_upload(wallet.address)).await? else { break };
        uploads.push(upload);
    }
    let was_restarted = async || {
        sleep(POLL_INTERVAL).await;
        require(wallet.fact(".RestartCount").await? != "0", "the replica was not restarted")
    };
    until(was_restarted).await
}

pub(super) async fn quota(replicas: &Replicas<'_>) -> Result<(), Failure> {
    let victim = replicas.project.container("service").await?;
    docker(&["update", "--cpus=0.05", &victim.id]).await?;
    let is_throttled = async || {
        sleep(POLL_INTERVAL).await;
        let seconds = victim.metric("cluster_cpu_withheld_seconds_total", "").await?;
        require(seconds > WITHHELD.as_secs_f64(), format!("the replica reports only {seconds} s of throttling"))
    };
    until(is_throttled).await?;
    replicas.recover("a twentieth of a CPU", 3).await
}

pub(super) async fn network(replicas: &Replicas<'_>) -> Result<(), Failure> {
    let victim = replicas.victim("service").await?;
    let network = replicas.project.network();
    docker(&["network", "disconnect", &network, &victim.id]).await?;
    replicas.recover("disconnect", 2).await?;
    docker(&["network", "connect", &network, &victim.id]).await?;
    replicas.recover("connect again", 3).await
}

pub(super) async fn database(replicas: &Replicas<'_>) -> Result<(), Failure> {
    let database = replicas.project.container("database").await?;
    docker(&["restart", &database.id]).await?;
    replicas.recover("restart the database", 3).await?;
    docker(&["kill", &database.id]).await?;
    replicas.until_ready(0).await?;
    docker(&["start", &database.id]).await?;
    replicas.recover("kill it, and start it later", 3).await
}
