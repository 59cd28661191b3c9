//! Three agents and three voters, which share a token.

use super::namespace::{Block, Namespace};
use super::pod::{Pod, check_no_restart};
use super::poll;
use crate::Failure;
use crate::containers::{metric, require};

pub(super) const INSTALL: Block = ("Agents with voters", 0);
const REPLACE_VOTERS: Block = ("Agents with voters", 1);
const INSTALL_PLAIN: Block = ("The plain manifests", 0);
const ROTATE: Block = ("Rotating the token", 0);

const PODS: usize = 6;

pub(super) async fn rotate(namespace: &Namespace) -> Result<(), Failure> {
    namespace.follow_manual(INSTALL).await?;
    let pods = namespace.until_joined(PODS).await?;
    let old = tokens(namespace, &pods[0]).await?;
    let rotation = async {
        namespace.follow_manual(ROTATE).await?;
        let at_its_end = check_rotated(namespace, &old).await;
        // If the rounds were not awaited, their harm is still to come.
        poll(async || check_rotated(namespace, &old).await).await?;
        Ok(at_its_end)
    };
    let at_its_end = holding_lock(namespace, &pods[0], rotation).await?;
    for pod in &pods {
        let verdicts = namespace.verdicts(pod).await?.len();
        require(verdicts == 0, format!("{} has declared {verdicts} members failed", pod.name))?;
    }
    at_its_end.map_err(|error| format!("the command has not waited for its last round: {error}"))?;
    println!("all have the new token, the lock was kept, and no member was declared failed");
    check_no_restart(&namespace.until_joined(PODS).await?)
}

/// The fingerprints of the tokens that the pod's node accepts.
pub(super) async fn tokens(namespace: &Namespace, pod: &Pod) -> Result<Vec<String>, Failure> {
    Ok(serde_json::from_value(namespace.health(pod).await?["tokens"].take())?)
}

/// Fails unless every pod has only the Secret's new token.
pub(super) async fn check_rotated(namespace: &Namespace, old: &[String]) -> Result<(), Failure> {
    let stored =
        "get secrets -o 'go-template={{range .items}}{{or .data.token .data.CLUSTER_TOKEN | base64decode}}{{end}}'";
    let stored = namespace.kubectl(&format!("{stored} | cluster token show --token-file /dev/stdin")).await?;
    for pod in namespace.pods().await? {
        let tokens = tokens(namespace, &pod).await?;
        let is_new = tokens != old && matches!(&tokens[..], [only] if stored.contains(only));
        require(is_new, format!("{} has the tokens {tokens:?}, and had {old:?}", pod.name))?;
    }
    Ok(())
}

pub(super) async fn voters(namespace: &Namespace) -> Result<(), Failure> {
    namespace.set_image("deployment.yaml")?;
    namespace.set_image("voters.yaml")?;
    namespace.edit("deploy/kubernetes/deployment.yaml", "JOIN, value: cluster", r#"JOIN, value: "cluster,voter""#)?;
    namespace.follow_manual(INSTALL_PLAIN).await?;
    let pods = namespace.until_joined(PODS).await?;
    let (agents, voters) = pods.split_at(3);
    let mut by_kernel = 0;
    for victim in agents {
        by_kernel += kill(namespace, victim).await?;
    }
    require(by_kernel > 0, "no verdict came from the kernel")?;

    holding_lock(namespace, &agents[0], namespace.follow_manual(REPLACE_VOTERS)).await?;
    let successors = namespace.until_joined(PODS).await?.split_off(3);
    let are_new = voters.iter().zip(&successors).all(|(old, new)| old.address != new.address);
    require(are_new, "a voter has not been replaced")?;
    println!("the voters are replaced, and the lock was kept");
    check_no_restart(&successors)
}

/// Prints how soon all others knew of the end of its container, and returns how many had that from the kernel.
async fn kill(namespace: &Namespace, victim: &Pod) -> Result<usize, Failure> {
    let mut observers = namespace.pods().await?;
    let victim = observers.remove(observers.iter().position(|pod| pod.name == victim.name).ok_or("a pod is gone")?);
    for pod in &observers {
        poll(async || require(metric(pod.address, "cluster_lifelines", "").await? >= 5.0, "lifelines are missing"))
            .await?;
    }
    let killed_at = victim.signal("KILL").await?;
    poll(async || require(namespace.pod(&victim.name).await?.restarts == 1, "the agent was not restarted")).await?;
    namespace.until_joined(PODS).await?;
    let (mut delays, mut by_kernel) = (Vec::new(), 0);
    for observer in &observers {
        let verdicts = namespace.verdicts(observer).await?;
        // On a busy machine, an observer may meet the successor first.
        let Some(verdict) = verdicts.iter().rfind(|verdict| verdict["node"] == *victim.name) else { continue };
        let known_at = humantime::parse_rfc3339(verdict["time"].as_str().unwrap_or_default())?;
        delays.push(known_at.duration_since(killed_at).unwrap_or_default().as_millis());
        by_kernel += usize::from(verdict["evidence"]["finding"] == "process_ended");
    }
    delays.sort_unstable();
    println!("a killed container: {by_kernel} of {} verdicts from the kernel, after {delays:?} ms", observers.len());
    Ok(by_kernel)
}

/// Fails if the pod loses a lock during the event.
async fn holding_lock<T>(
    namespace: &Namespace,
    holder: &Pod,
    event: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let lock = format!("exec {} -- cluster lock held -- cluster events", holder.name);
    let is_held = async || {
        let leaders = namespace.kubectl(&format!("exec {} -- cluster leaders", holder.name)).await?;
        let is_holder = leaders.lines().any(|line| line.contains("held") && line.contains(&holder.name));
        require(is_holder, format!("the lock is not held: {leaders}"))
    };
    let while_held = async {
        poll(is_held).await?;
        let outcome = event.await?;
        is_held().await?;
        Ok(outcome)
    };
    tokio::select! {
        ended = namespace.kubectl(&lock) => Err(format!("the lock is lost: {}", ended.unwrap_or_else(|error| error.to_string())).into()),
        outcome = while_held => outcome,
    }
}
