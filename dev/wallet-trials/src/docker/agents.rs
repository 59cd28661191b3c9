//! Runs the agent's image, and measures how soon two agents know that the container of a third was killed.
//!
//! A verdict from the kernel needs a refused connection. A container's address vanishes soon after its process, so that
//! is a race unless another container holds the network.

use std::time::Duration;

use outside_tools::free_port;
use outside_tools::processes::PATIENCE;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::container::Container;
use super::project::{Project, docker};
use super::require;
use crate::containers::METRICS_PORT;
use crate::{Failure, until};

const KILLS: usize = 7;

/// The resolution of the measurement.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn on_one_network(project: &Project) -> Result<(), Failure> {
    // This waits for the image's health check.
    project.compose(&["up", "--wait", "--pull=never", "service"]).await?;
    for service in ["plain", "with-init", "in-pod"] {
        project.compose(&["up", "--detach", "--pull=never", service]).await?;
        let by_kernel = measure(project, service, KILLS).await?;
        require(by_kernel > 0, format!("{service}: no verdict came from the kernel"))?;
    }
    measure_address(project).await?;
    let agent = project.container("service").await?;
    docker(&["exec", &agent.id, "cluster", "members"]).await?;
    docker(&["stop", &agent.id]).await?;
    require(agent.fact(".State.ExitCode").await? == "0", "an agent has not stopped in order")
}

pub(super) async fn at_a_published_port(project: &Project) -> Result<(), Failure> {
    project.compose(&["up", "--detach", "--pull=never", "service"]).await?;
    let gateway =
        docker(&["network", "inspect", "--format={{(index .IPAM.Config 0).Gateway}}", &project.network()]).await?;
    let address = format!("{gateway}:{}", free_port()?);
    project.compose_with(&[("PUBLISHED", &address)], &["up", "--detach", "published"]).await?;
    measure(project, "published", 1).await.map(drop)
}

/// Kills the service's container again and again, and returns how often the verdict came from the kernel.
async fn measure(project: &Project, service: &str, kills: usize) -> Result<usize, Failure> {
    let observers = project.containers(&["service"]).await?;
    require(observers.len() == 2, "two agents should observe")?;
    let id = project.container(service).await?.id;
    let mut times = Vec::new();
    let mut by_kernel = 0;
    for _ in 0..kills {
        docker(&["start", &id]).await?;
        for observer in &observers {
            until(async || watches_both_others(observer).await).await?;
        }
        let failed_before = count_members(&observers[0], "failed").await?;
        let victim = project.container(service).await?;
        times.extend(victim.kill(until_more_have_failed(&observers, failed_before)).await?);
        by_kernel += usize::from(last_verdict(&observers[0]).await?["evidence"]["finding"] == "process_ended");
    }
    times.sort_unstable();
    println!("{service:<10} {by_kernel} of {kills} verdicts from the kernel; known to both after {times:?} ms");
    Ok(by_kernel)
}

/// Prints for how long a killed container's kernel still answers. Observers have that long to ask it.
async fn measure_address(project: &Project) -> Result<(), Failure> {
    project.compose(&["start", "plain"]).await?;
    let victim = project.container("plain").await?;
    until(async || watches_both_others(&victim).await).await?;
    let silence = async {
        while timeout(POLL_INTERVAL, TcpStream::connect((victim.address, METRICS_PORT))).await.is_ok() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    let Some(milliseconds) = timeout(PATIENCE, victim.kill(silence)).await?? else {
        println!("the kill was too slow to tell how long an address outlives its process");
        return Ok(());
    };
    println!("an address has outlived its process by {} ms", milliseconds.saturating_sub(POLL_INTERVAL.as_millis()));
    Ok(())
}

async fn watches_both_others(observer: &Container) -> Result<(), Failure> {
    let alive = count_members(observer, "alive").await?;
    let direct = observer.metric("cluster_lifelines", "").await?;
    let proxied = observer.metric("cluster_lifelines_proxied", "").await?;
    let lifelines = direct + proxied;
    require(
        alive == 3.0 && lifelines >= 2.0,
        format!("{} has {alive} members and {lifelines} lifelines", observer.name),
    )
}

async fn until_more_have_failed(observers: &[Container], before: f64) -> Result<(), Failure> {
    let all_know = async {
        for observer in observers {
            while count_members(observer, "failed").await? <= before {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    };
    timeout(PATIENCE, all_know).await.map_err(|_elapsed| "the killed agent is not declared failed")?
}

async fn count_members(observer: &Container, state: &str) -> Result<f64, Failure> {
    observer.metric("cluster_members", &format!("state=\"{state}\"")).await
}

async fn last_verdict(observer: &Container) -> Result<Value, Failure> {
    let log = docker(&["logs", &observer.id]).await?;
    let mut events = log.lines().flat_map(serde_json::from_str::<Value>);
    events.rfind(|event| event["event"] == "failed").ok_or_else(|| "the agent has printed no verdict".into())
}
