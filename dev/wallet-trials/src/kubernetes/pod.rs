//! A pod with one container, as the API server has last described it.

use std::net::IpAddr;
use std::time::SystemTime;

use outside_tools::processes::PATIENCE;
use serde_json::Value;

use super::node;
use crate::Failure;
use crate::containers::{metric, output, require};

pub(super) struct Pod {
    pub(super) name: String,
    pub(super) address: IpAddr,
    pub(super) image: String,
    /// A pod that is being deleted is not.
    pub(super) is_ready: bool,
    /// When its readiness has last changed.
    pub(super) changed_at: String,
    pub(super) restarts: u64,
    /// Why its former container has ended.
    pub(super) last_end: String,
    container: String,
}

impl Pod {
    /// Returns `None` if it has no address yet.
    pub(super) fn read(pod: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let container = &pod["status"]["containerStatuses"][0];
        let readiness = pod["status"]["conditions"].as_array()?.iter().find(|state| state["type"] == "Ready")?;
        Some(Self {
            name: text(&pod["metadata"]["name"]),
            address: pod["status"]["podIP"].as_str()?.parse().ok()?,
            image: text(&pod["spec"]["containers"][0]["image"]),
            is_ready: readiness["status"] == "True" && pod["metadata"]["deletionTimestamp"].is_null(),
            changed_at: text(&readiness["lastTransitionTime"]),
            restarts: container["restartCount"].as_u64()?,
            last_end: text(&container["lastState"]["terminated"]["reason"]),
            container: text(&container["containerID"]).replace("containerd://", ""),
        })
    }

    pub(super) async fn count_members(&self, state: &str) -> Result<usize, Failure> {
        Ok(metric(self.address, "cluster_members", &format!("state=\"{state}\"")).await? as usize)
    }

    /// Whether its node is ready now, which the kubelet learns only later.
    pub(super) async fn check_ready(&self) -> Result<(), Failure> {
        require(metric(self.address, "cluster_ready", "").await? > 0.0, format!("{} is not ready", self.name))
    }

    /// Sends a signal to its container's process, and returns the time just before that.
    pub(super) async fn signal(&self, signal: &str) -> Result<SystemTime, Failure> {
        // `ctr tasks kill` takes longer than what is measured.
        let script = r#"pid=$(ctr -n k8s.io tasks list | grep "^$1 " | tr -s ' ' | cut -d ' ' -f 2)
            date -u +%FT%T.%NZ && kill -s "$2" "$pid""#;
        let mut command = node::command("sh");
        command.args(["-ec", script, "sh", &self.container, signal]);
        Ok(humantime::parse_rfc3339(&output(command, PATIENCE).await?)?)
    }
}

/// A kubelet would hide a crash by its restart.
pub(super) fn check_no_restart<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> Result<(), Failure> {
    let restarted = Vec::from_iter(pods.into_iter().filter(|pod| pod.restarts > 0).map(|pod| pod.name.as_str()));
    require(restarted.is_empty(), format!("these pods have exited: {}", restarted.join(", ")))
}
