//! Makes the members that an [`Observer`] reports the hosts of its client.
//!
//! A node cannot report its own crash, and its link looks sound for some seconds after it. The client's calls notice
//! sooner, so the observer moves away from a host that the client avoids.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use cluster_pool::ConnectionManager;
use cluster_pool::client::{AvoidReason, ClientError, HostHealth, MemberHost};
use cluster_pool::internal::ClientInternals;
use cluster_types::NodeId;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{AGAIN, CONNECT_TIMEOUT, Observed, Observer, Update};
use crate::cluster::MemberInfo;

/// How long [`follow_members`] waits for the first list.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long it then waits for the dials of the members, without which a first burst of calls would all go to one.
const FIRST_DIALS_TIMEOUT: Duration = Duration::from_millis(500);

/// How often the health of the client's hosts is read. That sends nothing.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// Lets a client use the live members that `filter` admits, until the client is closed or dropped. One configured address
/// is enough to find them. The filter sees a member once its metadata has arrived, and again when that changes. If it
/// panics, that member is left out.
///
/// Returns when the client has the first list and has dialled its members, for which it waits half a second at most. Or
/// it returns after 5 s without a list. Following goes on in both cases, and until a list arrives, calls go to the
/// configured hosts.
///
/// From then on, only processes that the filter has admitted get calls, which fail while none can be reached. The list
/// is the view of one node that is [in touch](crate::membership::Membership::contact_epoch) with its cluster, and that node cannot
/// report its own crash. So admitted members that have departed remain the last resort, and only calls with
/// [`Retry::Always`](crate::Retry::Always) are taken from a member that has gone.
///
/// A member that is away for a restart stays listed, but gets no calls while there is no link to it. If a member's
/// address cannot be dialled, the client uses its second address.
///
/// When the client avoids the node that it observes, it observes a better one, if one is connected. A second later, the
/// members that the new node has not named count as departed.
///
/// ```no_run
/// use cluster_manager::{ConnectionConfig, ConnectionManager, Credentials, follow_members};
///
/// # async fn example(credentials: Credentials) -> Result<(), Box<dyn std::error::Error>> {
/// let client = ConnectionManager::start(&credentials, ConnectionConfig::new(["db.internal:7946"])).await?;
/// follow_members(&client, |member| member.metadata.value("role") == Some("store")).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// The client is closed, or already follows a list of hosts.
///
/// # Cancel safety
/// Safe: after the first poll, dropping the future ends only the wait.
pub async fn follow_members(
    client: &ConnectionManager,
    filter: impl Fn(&MemberInfo) -> bool + Send + 'static,
) -> Result<(), ClientError> {
    let (started, has_started) = oneshot::channel();
    client.follow_hosts(|client| {
        let follower = Follower {
            observer: Observer::new(client),
            filter: Box::new(filter),
            admitted: Vec::new(),
            rejected: Vec::new(),
            listed: None,
            started: Some(started),
            review_at: Instant::now(),
            successor: None,
        };
        stream::unfold(follower, |mut follower| async move { Some((follower.next_list().await, follower)) })
    })?;
    match timeout(FIRST_LIST_TIMEOUT, has_started).await {
        Ok(Ok(())) => {
            let _some_are_slow = timeout(FIRST_DIALS_TIMEOUT, client.dials_ended()).await;
            Ok(())
        }
        Ok(Err(_ended)) => Err(ClientError::Closed),
        Err(_elapsed) => {
            tracing::warn!("no node has listed the members yet: the client uses its configured hosts until one does");
            Ok(())
        }
    }
}

struct Follower {
    observer: Observer,
    filter: Box<dyn Fn(&MemberInfo) -> bool + Send>,
    admitted: Vec<MemberInfo>,
    /// The live members that the filter has turned down.
    rejected: Vec<MemberHost>,
    /// The last list that the client was given.
    listed: Option<Vec<MemberHost>>,
    started: Option<oneshot::Sender<()>>,
    review_at: Instant,
    /// The attempt to observe another node. The present one is heard until that one answers.
    successor: Option<BoxFuture<'static, Option<(Observed, Update)>>>,
}

impl Follower {
    async fn next_list(&mut self) -> Vec<MemberHost> {
        // The client has taken a list in when it asks for the next.
        if let Some(started) = self.started.take_if(|_| self.listed.is_some()) {
            let _ = started.send(());
        }
        loop {
            self.hear().await;
            if !self.observer.known.is_complete {
                continue;
            }
            if self.observer.known.set.pending() > 0 {
                let members = self.observer.snapshot().await;
                self.admitted = admit(members, &self.filter);
                self.rejected = rejected(self.observer.members(), &self.admitted);
            }
            let mut list = hosts_of(&self.admitted, &self.observer.connections.hosts());
            list.extend_from_slice(&self.rejected);
            if self.listed.as_ref() != Some(&list) {
                if self.admitted.is_empty() {
                    tracing::warn!("the filter admits no live member: calls fail, unless a former member answers");
                }
                return self.listed.insert(list).clone();
            }
        }
    }

    /// Returns when the members or the health of the hosts may have changed.
    async fn hear(&mut self) {
        if self.observer.observed.is_none() {
            self.successor = None;
            return self.observer.hear().await;
        }
        tokio::select! {
            biased;
            () = self.observer.hear() => {}
            Some(answered) = OptionFuture::from(self.successor.as_mut()) => {
                self.successor = None;
                if let Some((observed, first)) = answered {
                    self.observer.switch_to(observed);
                    self.observer.known.take(Instant::now(), first);
                }
            }
            () = sleep_until(self.review_at) => self.review(),
        }
    }

    fn review(&mut self) {
        self.review_at = Instant::now() + REVIEW_INTERVAL;
        let Observer { connections, observed, known, .. } = &self.observer;
        // A move restarts the wait for members that a node has not named, so constant moves would never remove one.
        if self.successor.is_none()
            && known.named_by.is_none()
            && let Some(observed) = observed
            && let Some(node) = better_than(&observed.node, &connections.hosts())
        {
            self.successor = Some(Box::pin(try_observing(connections.clone(), node.clone())));
        }
    }
}

fn admit(mut members: Vec<MemberInfo>, filter: impl Fn(&MemberInfo) -> bool) -> Vec<MemberInfo> {
    let passes = |member: &MemberInfo| {
        catch_unwind(AssertUnwindSafe(|| filter(member))).unwrap_or_else(|_panic| {
            tracing::error!(node = %member.node, "the filter of `follow_members` has panicked: this member is left out");
            false
        })
    };
    members.retain(passes);
    members
}

fn rejected<'a>(members: impl Iterator<Item = &'a MemberInfo>, admitted: &[MemberInfo]) -> Vec<MemberHost> {
    let admitted = BTreeSet::from_iter(admitted.iter().map(|member| &member.node));
    let rejected = members.filter(|member| !admitted.contains(&member.node));
    rejected.map(|member| MemberHost::new(member.node.clone(), member.life, member.addr).rejected()).collect()
}

/// A second address is listed only while the first cannot be dialled. Otherwise its member would get a double share.
fn hosts_of(members: &[MemberInfo], hosts: &[HostHealth]) -> Vec<MemberHost> {
    let is_unreachable = |host: &&HostHealth| host.avoided_because == Some(AvoidReason::Unreachable);
    let failed: BTreeSet<SocketAddr> = hosts.iter().filter(is_unreachable).map(|host| host.addr).collect();
    let mut list = Vec::new();
    for member in members {
        let addrs = std::iter::once(member.addr).chain(member.also_at.filter(|_| failed.contains(&member.addr)));
        list.extend(addrs.map(|addr| MemberHost::new(member.node.clone(), member.life, addr)));
    }
    list
}

/// A connected node that the client would rather call than this one.
fn better_than<'a>(observed: &NodeId, hosts: &'a [HostHealth]) -> Option<&'a NodeId> {
    let is_other = |host: &HostHealth| host.node.as_ref() != Some(observed);
    let connected = hosts.iter().filter(|host| host.is_connected);
    let best = connected.min_by_key(|host| (host.failures > 0, host.avoided_because.is_some(), is_other(host)))?;
    best.node.as_ref().filter(|node| *node != observed)
}

/// Returns a node's stream with its first update. A failure returns only after a pause, which paces the attempts.
async fn try_observing(client: ConnectionManager, node: NodeId) -> Option<(Observed, Update)> {
    let answered = async {
        let connection =
            client.preferring(&node).get_connection_to_observe(&[]).await.ok().filter(|got| *got.node() == node)?;
        let mut observed = Observed::open(connection).await.ok()?;
        let (_, first) = observed.updates.next().await.ok()??;
        Some((observed, first))
    };
    let answered = timeout(CONNECT_TIMEOUT, answered).await.ok().flatten();
    if answered.is_none() {
        sleep(AGAIN).await;
    }
    answered
}
