//! What Kubernetes and its users do to replicas. Each function checks that its event has happened, and waits for the recovery.

use outside_tools::postgres::Postgres;
use outside_tools::processes::PATIENCE;
use tokio::time::timeout;

use super::agents::{check_rotated, tokens};
use super::namespace::Block;
use super::replicas::Replicas;
use super::{node, poll};
use crate::Failure;
use crate::containers::{begin_upload, require};

const APPLY: Block = ("In Kubernetes", 1);
const ROTATE: Block = ("In Kubernetes", 2);

/// As much as the manifest requests.
const MEMORY_MIB: usize = 128;

pub(super) async fn scale(replicas: &Replicas<'_>, _: &mut Postgres) -> Result<(), Failure> {
    for (from, to) in [(3, 5), (5, 1)] {
        replicas.namespace.edit_overlay(&format!("count: {from}"), &format!("count: {to}"))?;
        replicas.namespace.follow_manual(APPLY).await?;
        replicas.recover_unharmed(&format!("scale to {to}"), to).await?;
    }
    Ok(())
}

pub(super) async fn update(replicas: &Replicas<'_>, _: &mut Postgres) -> Result<(), Failure> {
    let namespace = replicas.namespace;
    let release = async |from: &str, to: &str| {
        namespace.edit_overlay(&format!("newTag: \"{from}\""), &format!("newTag: \"{to}\""))?;
        namespace.follow_manual(APPLY).await
    };
    let updated = async || {
        let pods = namespace.pods().await?.into_iter().filter(|pod| pod.image.ends_with(":1.1"));
        Ok::<_, Failure>(Vec::from_iter(pods.map(|pod| pod.name)))
    };
    release("1.0", "1.1").await?;
    replicas.recover_unharmed("a new release", 3).await?;
    let good = updated().await?;
    require(good.len() == 3, "replicas still have the former image")?;

    let has_failed = async || {
        let pods = namespace.pods().await?;
        require(
            pods.iter().any(|pod| pod.image.ends_with(":bad") && pod.restarts > 0),
            "the bad release has not failed",
        )
    };
    tokio::select! {
        ended = release("1.1", "bad") => return Err(format!("the bad release's rollout has ended: {ended:?}").into()),
        failed = poll(has_failed) => failed?,
    }
    release("bad", "1.1").await?;
    replicas.recover_unharmed("a bad release, and back", 3).await?;
    require(updated().await? == good, "the bad release has replaced a pod")
}

pub(super) async fn evict(replicas: &Replicas<'_>, _: &mut Postgres) -> Result<(), Failure> {
    let namespace = replicas.namespace;
    let name = replicas.any().await?.name;
    let eviction = format!(r#"{{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {{"name": "{name}"}}}}"#);
    let route = format!("/api/v1/namespaces/{}/pods/{name}/eviction", namespace.name);
    // The disruption budget refuses until its controller has counted the pods.
    poll(async || namespace.kubectl(&format!("create --raw {route} -f - <<<'{eviction}'")).await).await?;
    replicas.recover_unharmed("evict", 3).await?;
    require(namespace.pod(&name).await.is_err(), "the evicted pod still runs")?;

    namespace.kubectl(&format!("delete pod {}", replicas.any().await?.name)).await?;
    replicas.recover_unharmed("delete", 3).await?;

    let victim = replicas.any().await?;
    namespace.kubectl(&format!("delete pod {} --force --grace-period=0", victim.name)).await?;
    poll(async || require(node::is_free(victim.address), "the deleted pod still runs")).await?;
    replicas.recover("delete by force", 3).await
}

pub(super) async fn memory(replicas: &Replicas<'_>, _: &mut Postgres) -> Result<(), Failure> {
    let namespace = replicas.namespace;
    let victim = replicas.any().await?;
    let (name, limit) = (&victim.name, format!("{MEMORY_MIB}Mi"));
    let resources = format!(r#"{{"name": "service", "resources": {{"limits": {{"memory": "{limit}"}}}}}}"#);
    let patch = format!(r#"{{"spec": {{"containers": [{resources}]}}}}"#);
    namespace.kubectl(&format!("patch pod {name} --subresource resize -p '{patch}'")).await?;
    let is_limited = format!("--for=jsonpath={{.status.containerStatuses[0].resources.limits.memory}}={limit}");
    namespace.kubectl(&format!("wait pod {name} '{is_limited}' --timeout=2m")).await?;

    replicas.may_restart.replace(Some(name.clone()));
    let mut uploads = Vec::new();
    while uploads.len() < 2 * MEMORY_MIB {
        // An error means that the process has ended.
        let Ok(upload) = timeout(PATIENCE, begin_upload(victim.address)).await? else { break };
        uploads.push(upload);
    }
    poll(async || require(namespace.pod(name).await?.restarts > 0, "the replica was not restarted")).await?;
    replicas.recover("out of memory", 3).await?;
    let victim = namespace.pod(name).await?;
    let (restarts, why) = (victim.restarts, victim.last_end);
    require(restarts == 1 && why == "OOMKilled", format!("the replica has ended {restarts} times, last with {why}"))
}

pub(super) async fn database(replicas: &Replicas<'_>, database: &mut Postgres) -> Result<(), Failure> {
    database.crash();
    let are_unready =
        async || require(replicas.namespace.pods().await?.iter().all(|pod| !pod.is_ready), "a replica is ready");
    poll(are_unready).await?;
    database.restart().await?;
    replicas.recover("stop the database", 3).await
}

pub(super) async fn rotate(replicas: &Replicas<'_>, _: &mut Postgres) -> Result<(), Failure> {
    let old = tokens(replicas.namespace, &replicas.any().await?).await?;
    replicas.namespace.follow_manual(ROTATE).await?;
    check_rotated(replicas.namespace, &old).await?;
    replicas.recover_unharmed("rotate the token", 3).await
}
