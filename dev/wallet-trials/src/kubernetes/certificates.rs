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
    // The first pod usually asks too early, and this makes sure of it.
    let name = format!("cluster.{}.svc.cluster.local:7946", namespace.name);
    require(lookup_host(&name).await.is_err(), format!("{name} should not exist yet"))?;
    let reports_name = async || {
        let health = namespace.kubectl("exec cluster-0 -- cluster health 2>&1 || true").await?;
        require(health.contains("discovery is failing"), format!("health does not report the name: {health}"))?;
        Ok(health)
    };
    let measure = async {
        until(async || Ok(lookup_host(&name).await.map(drop)?)).await?;
        let answered = Instant::now();
        let pods = poll(async || {
            Some(namespace.pods().await?).filter(|pods| pods.len() == 3).ok_or("pods are missing".into())
        });
        for pod in pods.await? {
            until(async || pod.check_ready().await).await?;
        }
        Ok(answered.elapsed())
    };
    let (members, health, delay) = tokio::try_join!(namespace.follow_manual(INSTALL), poll(reports_name), measure)?;
    println!("before the name's first answer, health said: {}", health.replace('\n', ""));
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
