//! Two installations, of which one dials a pod of the other, because that has got the address of a pod of its own.

use std::net::IpAddr;

use serde_json::json;

use super::namespace::Namespace;
use super::pod::check_no_restart;
use super::{agents, certificates, node, poll};
use crate::Failure;
use crate::containers::require;

pub(super) async fn one_directory(a: &Namespace) -> Result<(), Failure> {
    let b = &a.neighbour();
    a.set_image("cluster.yaml")?;
    a.edit("deploy/kubernetes/cluster.yaml", "# For locks: ", "")?;
    let install_second = async {
        // One user would not run `secret.sh` twice at once.
        poll(async || a.kubectl("get secret cluster-keys").await).await?;
        b.follow_manual(certificates::INSTALL).await
    };
    tokio::try_join!(a.follow_manual(certificates::INSTALL), install_second)?;
    let mut freed = Vec::new();
    for namespace in [a, b] {
        freed.push(namespace.until_joined(3).await?[2].address);
        namespace.kubectl("scale statefulset cluster --replicas 2").await?;
    }
    add_pod_at(b, freed[0], "statefulset cluster --replicas 3").await?;
    // A missing refusal is reported last, so that its harm shows first.
    let refused = until_refused(a, "cluster-0", "cluster-2", b).await;
    add_pod_at(a, freed[1], "statefulset cluster --replicas 3").await?;
    for namespace in [a, b] {
        check_apart(namespace, 3).await?;
        namespace.kubectl("exec cluster-0 -- cluster lock demo -- cluster leaders").await?;
    }
    refused
}

pub(super) async fn copied_token(a: &Namespace) -> Result<(), Failure> {
    let b = &a.neighbour();
    let token = format!("echo {}", a.shell("cluster token new").await?);
    let install = async |namespace: &Namespace| {
        let commands = namespace.commands(agents::INSTALL)?;
        require(commands.contains("cluster token new"), "the manual should generate a token")?;
        namespace.shell(&commands.replace("cluster token new", &token)).await?;
        namespace.until_joined(6).await
    };
    let (pods, _) = tokio::try_join!(install(a), install(b))?;
    // It cannot say goodbye, as if its machine were lost.
    let lost = &pods[0];
    lost.signal("STOP").await?;
    a.kubectl(&format!("delete pod {} --force --grace-period=0", lost.name)).await?;
    a.until_ready(6).await?;
    add_pod_at(b, lost.address, "deployment cluster --replicas 4").await?;
    keep_in_name(a, lost.address).await?;
    until_refused(a, "voter-0", &lost.name, b).await?;
    check_apart(a, 6).await?;
    check_apart(b, 7).await
}

/// Lets the agents' name give this address too, as a cached answer does, or a Service whose pod's machine is lost.
async fn keep_in_name(namespace: &Namespace, address: IpAddr) -> Result<(), Failure> {
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": { "name": "stale", "labels": { "kubernetes.io/service-name": "cluster" } },
        "addressType": "IPv4",
        "endpoints": [{ "addresses": [address], "conditions": { "ready": true } }],
        "ports": [{ "name": "cluster", "port": 7946, "protocol": "UDP" }],
    });
    namespace.kubectl(&format!("create -f - <<< '{slice}'")).await.map(drop)
}

async fn add_pod_at(namespace: &Namespace, address: IpAddr, scale: &str) -> Result<(), Failure> {
    poll(async || require(node::is_free(address), format!("{address} is still taken"))).await?;
    node::give_next(&namespace.name, address)?;
    namespace.kubectl(&format!("scale {scale}")).await?;
    let has_address = async || {
        let pod = namespace.pods().await?.into_iter().find(|pod| pod.address == address && pod.is_ready);
        pod.ok_or_else(|| format!("no ready pod of {} has {address}", namespace.name).into())
    };
    println!("{} of {} has the other's {address}", poll(has_address).await?.name, namespace.name);
    Ok(())
}

/// Waits until the observer has dialled the address of its absent member, and fails unless the stranger there is refused.
async fn until_refused(own: &Namespace, observer: &str, absent: &str, other: &Namespace) -> Result<(), Failure> {
    let outcome = async || {
        let strangers = other.pods().await?;
        let members = own.kubectl(&format!("exec {observer} -- cluster members")).await?;
        let is_member = |address: IpAddr| {
            members.lines().any(|line| line.contains(&format!("{address}:")) && line.contains("alive"))
        };
        if strangers.iter().any(|pod| is_member(pod.address)) {
            return Ok(Err(format!("the installations have merged:\n{members}").into()));
        }
        if let Err(exited) = check_no_restart(strangers.iter().chain(&own.pods().await?)) {
            return Ok(Err(exited));
        }
        let said = own.kubectl(&format!("exec {observer} -- cluster explain {absent}")).await?;
        let causes = ["wrong token", "cluster names differ", "another authority"];
        let refusal = said.lines().find(|line| causes.iter().any(|cause| line.contains(cause)));
        println!("{observer} says: {}", refusal.ok_or_else(|| format!("no stranger was refused: {said}"))?.trim());
        Ok(Ok(()))
    };
    poll(outcome).await?
}

async fn check_apart(namespace: &Namespace, count: usize) -> Result<(), Failure> {
    check_no_restart(&namespace.until_joined(count).await?)
}
