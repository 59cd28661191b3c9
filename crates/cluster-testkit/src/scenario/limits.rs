//! Small resource limits for nodes, so that limits which are normally out of reach are reached.

use std::time::Duration;

use cluster_manager::{ClusterConfig, Profile};
use cluster_pool::peer::Overflow;
use serde::{Deserialize, Serialize};

/// Limits for every node of a scenario. Unset limits keep their normal values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum number of a node's data connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub links: Option<usize>,
    /// After how many milliseconds an unused data connection is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// The number of messages that may wait for one peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<usize>,
    /// Whether a full queue refuses new messages. Otherwise, if [`queue`](Self::queue) is set, it drops the oldest one.
    pub refuse: bool,
    /// The number of concurrent requests to one peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<usize>,
    /// The number of concurrent incoming handshakes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handshakes: Option<usize>,
    /// For how many milliseconds a link may outlive its certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_grace_ms: Option<u64>,
    /// How many milliseconds a node takes to handle each message and request of the traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handling_ms: Option<u64>,
    /// The credit of a stream in bytes. The memory for long messages shrinks with it, so that little traffic saturates a
    /// link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_window: Option<u32>,
}

impl Limits {
    pub(crate) fn apply(&self, config: &mut ClusterConfig) {
        let Self {
            links,
            idle_ms,
            queue,
            refuse,
            requests,
            handshakes,
            certificate_grace_ms,
            handling_ms: _,
            stream_window,
        } = self;
        if let Some(window) = *stream_window {
            (config.quic.stream_window, config.quic.bulk_window) = (window, window.saturating_mul(16));
        }
        let (pool, peers) = (&mut config.pool, &mut config.peers);
        links.iter().for_each(|max| pool.max_total = *max);
        idle_ms.iter().map(|ms| Duration::from_millis(*ms)).for_each(|idle| {
            pool.idle_timeout = idle;
            pool.idle_check_interval = idle / 2;
        });
        queue.iter().for_each(|max| peers.queue_len_max = *max);
        if queue.is_some() || *refuse {
            peers.overflow = if *refuse { Overflow::Refuse } else { Overflow::DropOldest };
        }
        requests.iter().for_each(|max| peers.requests_max = *max);
        handshakes.iter().for_each(|max| pool.handshakes_max = *max);
        certificate_grace_ms.iter().for_each(|ms| pool.certificate_grace = Duration::from_millis(*ms));
    }

    /// Whether they refuse or delay what is sent by design, so that no delivery is promised.
    pub(crate) const fn hold_back(&self) -> bool {
        let Self { links, queue, requests, handshakes, handling_ms, .. } = self;
        links.is_some() || queue.is_some() || requests.is_some() || handshakes.is_some() || handling_ms.is_some()
    }

    /// How long a node takes to handle a message or a request.
    pub(crate) fn handling(&self) -> Duration {
        Duration::from_millis(self.handling_ms.unwrap_or(0))
    }

    /// Whether nodes can start with these limits.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut config = ClusterConfig::new(Profile::Lan);
        self.apply(&mut config);
        config.check().map_err(|error| format!("with these limits no node starts: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_no_node_can_have_are_named_and_none_are_not_written() {
        assert_eq!(Limits::default().check(), Ok(()));
        let none = Limits { queue: Some(0), ..Limits::default() };
        assert!(none.check().is_err_and(|why| why.contains("queue_len_max")), "{:?}", none.check());
        assert_eq!(serde_json::to_string(&Limits::default()).unwrap(), r#"{"refuse":false}"#);
        let some = Limits { links: Some(2), refuse: true, ..Limits::default() };
        let text = serde_json::to_string(&some).unwrap();
        assert_eq!(serde_json::from_str::<Limits>(&text).unwrap(), some, "{text}");
    }
}
