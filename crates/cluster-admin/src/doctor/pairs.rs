//! `cluster doctor --pairs`: every agent sends a request to every other one. Membership links each node to some twenty
//! others, so a blocked path between any other two would otherwise show only when an application needs it.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_manager::cluster::traits::Messenger;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::Way;
use cluster_manager::{Channel, Cluster, Context, HandlerError, MessageError, NodeId, TypedRequest};
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::findings::{Finding, Level, some};
use crate::calls;
use crate::echo::Echo;
use crate::spans::micros;

/// The largest cluster whose pairs are tried: each agent opens that many connections at once.
pub(crate) const MEMBERS_MAX: usize = 256;

/// Enough for a dial that has to fall back to TCP.
const PATH_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks an agent to try its paths to all live members.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TryPaths;

impl TypedRequest for TryPaths {
    const CHANNEL: Channel = Channel(5);
    type Reply = Vec<Pair>;
}

/// One direction between two members.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Pair {
    from: String,
    to: String,
    path: Path,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Path {
    Udp { round_trip_us: u64 },
    Tcp { round_trip_us: u64 },
    Blocked { reason: String },
}

/// Answers [`TryPaths`].
pub(crate) async fn try_paths(context: Context, _: TryPaths) -> Result<Vec<Pair>, HandlerError> {
    let cluster = Cluster::of(&context).ok_or_else(|| HandlerError::rejected("this agent is shutting down"))?;
    let others = cluster.live_members().into_iter().filter(|member| member.node != *cluster.node());
    let pair = async |to: NodeId| {
        let path = try_path(&cluster, &to).await.unwrap_or_else(|reason| Path::Blocked { reason });
        Pair { from: cluster.node().to_string(), to: to.to_string(), path }
    };
    Ok(join_all(others.take(MEMBERS_MAX).map(|member| pair(member.node))).await)
}

async fn try_path(cluster: &Cluster, to: &NodeId) -> Result<Path, String> {
    match calls::ask(cluster, to, &Echo(String::new()), PATH_TIMEOUT).await {
        // A member that is no agent has answered too.
        Ok(_) | Err(MessageError::Peer(PeerError::Refused { .. }) | MessageError::Unreadable { .. }) => {}
        Err(error) => return Err(error.to_string()),
    }
    let link = cluster.link(to).await.map_err(|error| error.to_string())?;
    let round_trip_us = micros(link.rtt());
    Ok(if link.way() == Way::Tcp { Path::Tcp { round_trip_us } } else { Path::Udp { round_trip_us } })
}

/// Has these agents try their paths. An agent that does not report counts as a blocked path from this one.
pub(super) async fn try_all(messenger: &impl Messenger, agents: Vec<NodeId>) -> Vec<Pair> {
    let of_one = async |agent: NodeId| {
        calls::ask(messenger, &agent, &TryPaths, PATH_TIMEOUT * 2).await.unwrap_or_else(|error| {
            let path = Path::Blocked { reason: format!("it has not reported its paths: {}", display_chain(&error)) };
            vec![Pair { from: messenger.node().to_string(), to: agent.to_string(), path }]
        })
    };
    join_all(agents.into_iter().map(of_one)).await.concat()
}

/// One finding for each member that some do not reach, and one for each that some reach over TCP only.
pub(super) fn findings(pairs: &[Pair]) -> Vec<Finding> {
    let mut troubled: BTreeMap<(&str, &str, &str), Vec<&str>> = BTreeMap::new();
    for Pair { from, to, path } in pairs {
        let (kind, trouble) = match path {
            Path::Udp { .. } => continue,
            Path::Tcp { .. } => ("path_tcp_only", "reached over TCP only"),
            Path::Blocked { .. } => ("path_blocked", "not reached"),
        };
        troubled.entry((to, kind, trouble)).or_default().push(from);
    }
    let finding = |((to, kind, trouble), from): ((&str, &str, &str), Vec<&str>)| Finding {
        kind: kind.to_owned(),
        level: Level::Problem,
        nodes: vec![to.to_owned()],
        what: format!("{trouble} from {}", some(&from)),
        remedy: "allow UDP and TCP to its port from there; --json has the result for each pair".into(),
    };
    troubled.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use cluster_testkit::mocks::MockMessenger;

    use super::*;
    use crate::calls::tests::{node, reply, timed_out};

    #[tokio::test]
    async fn an_agent_that_does_not_report_counts_as_a_blocked_path_from_this_one() {
        let mut messenger = MockMessenger::new();
        messenger.expect_node().return_const(node("a"));
        messenger.expect_call().withf(|to, _| to.as_str() == "b").once().returning(|_, _| Err(timed_out("b")));
        let reported = vec![Pair { from: "c".into(), to: "a".into(), path: Path::Tcp { round_trip_us: 1 } }];
        messenger.expect_call().once().returning(move |_, _| Ok(reply::<TryPaths>(&reported)));
        let pairs = try_all(&messenger, vec![node("b"), node("c")]).await;
        let found = findings(&pairs).into_iter().map(|found| format!("{}: {}", found.nodes[0], found.what));
        assert_eq!(Vec::from_iter(found), ["a: reached over TCP only from c", "b: not reached from a"]);
    }

    #[test]
    fn troubled_paths_are_grouped_by_their_destination() {
        let pair = |from: &str, to: &str, path| Pair { from: from.into(), to: to.into(), path };
        let blocked = || Path::Blocked { reason: String::new() };
        let pairs = [
            pair("a", "b", Path::Udp { round_trip_us: 1 }),
            pair("a", "c", blocked()),
            pair("b", "a", Path::Tcp { round_trip_us: 1 }),
            pair("b", "c", blocked()),
        ];
        let found = findings(&pairs).into_iter().map(|found| format!("{}: {}", found.nodes[0], found.what));
        assert_eq!(Vec::from_iter(found), ["a: reached over TCP only from b", "c: not reached from a, b"]);
    }
}
