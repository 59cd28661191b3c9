//! The StatefulSet of `cluster.yaml`, whose pods have certificates and announce each stop as a restart.

use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::Instant;

use super::namespace::{Block, Namespace};
use super::pod::check_no_restart;
use super::poll;
use crate::containers::require;
use crate::{Failure, until};

pub(super) const INSTALL: Block = ("With certificates", 0);
const SCALE_DOWN: Block = ("With certificates", 1);

/// From a name's first answer until all are ready. They ask every 3 s, and the rest is for a busy machine.
const DELAY_MAX: Duration = Duration::from_secs(10);

pub(super) async fn first_start(namespace: &Namespace) -> Result<(), Failure> {
    namespace.set_image("cluster.yaml")?;
    // The first pod usually asks before its name exists. To be sure of that, the Service selects no pod at first.
    namespace.edit("deploy/kubernetes/cluster.yaml", "selector: { app: cluster }", "selector: { app: none }")?;
    let have_started = async || {
        let pods = namespace.pods().await?;
        require(pods.len() == 3, "pods are missing")?;
        for pod in &pods {
            pod.count_members("alive").await?;
        }
        Ok(pods)
    };
    let reports_name = async || {
        let health = namespace.kubectl("exec cluster-0 -- cluster health 2>&1 || true").await?;
        let line = health.lines().find(|line| line.contains("discovery is failing"));
        Ok(line.ok_or_else(|| format!("health does not report the name: {health}"))?.trim().to_owned())
    };
    let measure = async {
        let (pods, health) = (poll(have_started).await?, poll(reports_name).await?);
        namespace.kubectl("set selector service cluster app=cluster").await?;
        let name = format!("cluster.{}.svc.cluster.local:7946", namespace.name);
        until(async || Ok(lookup_host(&name).await.map(drop)?)).await?;
        let answered = Instant::now();
        for pod in pods {
            until(async || pod.check_ready().await).await?;
        }
        Ok((health, answered.elapsed()))
    };
    let (members, (health, delay)) = tokio::try_join!(namespace.follow_manual(INSTALL), measure)?;
    println!("before the name's first answer, health said: {health}");
    println!("all were ready {delay:.1?} after that answer");
    require(delay < DELAY_MAX, format!("they should be ready within {DELAY_MAX:?} of that answer"))?;
    require(health.contains("cached"), "health should say that the answer may be cached")?;
    require(members.contains("cluster-1 ") && members.contains("cluster-2 "), format!("members are missing: {members}"))
}

pub(super) async fn scale_down(namespace: &Namespace) -> Result<(), Failure> {
    namespace.set_image("cluster.yaml")?;
    namespace.follow_manual(INSTALL).await?;
    let first = namespace.until_joined(3).await?.remove(0);
    namespace.follow_manual(SCALE_DOWN).await?;
    namespace.until_joined(1).await?;
    // It is ready in any case for as long as it expects the others back.
    poll(async || require(first.count_members("away").await? == 0, "the removed pods are still expected")).await?;
    poll(async || first.check_ready().await).await?;
    require(namespace.pod("cluster-0").await?.changed_at == first.changed_at, "the remaining pod has been unready")?;
    println!("the remaining pod has stayed ready");

    namespace.kubectl("delete pod cluster-0").await?;
    namespace.until_ready(1).await?;
    println!("it is ready after a restart");
    namespace.kubectl("scale statefulset cluster --replicas 3").await?;
    check_no_restart(&namespace.until_joined(3).await?)?;
    println!("the forgotten pods have joined again");
    Ok(())
}
