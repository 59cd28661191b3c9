//! Rejects peers before they get a link: a second process with the name of a member, and a process whose clock is more
//! than a day ahead.
//!
//! Two processes with one name both hold a valid certificate, so the certificate cannot decide. What decides is whether
//! the first one still answers: if it does, the newcomer is rejected and told its address; if not, the newcomer is the
//! same node after a restart.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use cluster_gossip::SharedNodeRegistry;
use cluster_gossip::internal::wire::Request;
use cluster_pool::Hello;
use cluster_pool::hello::{Admission, Refusal};
use cluster_pool::pool::WeakPool;
use cluster_pool::transport::{CloseCode, LinkClass};
use cluster_types::{Claim, Life, NodeId};
use futures_util::future::join_all;
use tokio::sync::SetOnce;

use super::clock_skew;
use crate::machine::clock::Clock;

/// How long the present holder of a name has to answer.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct NameGuard {
    pub(crate) own: NodeId,
    pub(crate) own_life: Life,
    pub(crate) own_addr: SocketAddr,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) clock: Clock,
    pub(crate) name_lost: Arc<SetOnce<SocketAddr>>,
    /// Set once the pool exists: the pool holds this guard, so the guard is created first.
    pub(crate) pool: OnceLock<WeakPool>,
}

impl NameGuard {
    /// Whether the process that made this claim still answers.
    async fn answers(&self, claim: &Claim) -> bool {
        let (node, holder) = (&claim.node, claim.life);
        let Some(pool) = self.pool.get().and_then(WeakPool::upgrade) else { return false };
        let link = pool.current(LinkClass::Control, node).filter(|link| link.life() == holder);
        match link {
            Some(link) => {
                let (kind, body) = Request::Probe.encode();
                link.request(kind, &body, 64, HOLDER_TIMEOUT).await.is_ok()
            }
            None => {
                let places = [Some(claim.addr), claim.facts.also_at()].into_iter().flatten();
                let found = join_all(places.map(|addr| pool.who_is_at(addr, HOLDER_TIMEOUT))).await;
                found.into_iter().flatten().any(|hello| hello.life == holder)
            }
        }
    }
}

impl NameGuard {
    /// Closes the links of a process that is gone. If its successor was started with a clock behind its own, the
    /// successor looks like the older of the two and would have to wait until those links time out.
    fn close_links_of(&self, node: &NodeId, life: Life) {
        let Some(pool) = self.pool.get().and_then(WeakPool::upgrade) else { return };
        for class in [LinkClass::Control, LinkClass::Data] {
            if let Some(link) = pool.current(class, node).filter(|link| link.life() == life) {
                link.close(CloseCode::DONE);
            }
        }
    }
}

#[async_trait]
impl Admission for NameGuard {
    async fn admit(&self, hello: &Hello, _class: LinkClass) -> Result<(), Refusal> {
        // Names of clients and names of members are separate.
        if hello.client {
            return Ok(());
        }
        if let Some(&holder) = self.name_lost.get() {
            return Err(Refusal::Other(format!("this process has lost its name to the one at {holder}: restart it")));
        }
        if hello.node == self.own {
            return if hello.life == self.own_life {
                Ok(())
            } else {
                Err(Refusal::NameTaken { holder: self.own_addr })
            };
        }
        if let Some(reason) = clock_skew::reason(hello, &self.own, self.clock.latest_unix_ms()) {
            return Err(Refusal::Clock(reason));
        }
        let member = self.registry.snapshot().member(hello.node.as_str()).cloned();
        let Some(member) = member.filter(|member| member.state().is_live()) else { return Ok(()) };
        let (holder, addr) = (member.claim.life, member.claim.addr);
        let is_where_it_was = addr == hello.addr;
        // There is one process at one address, and it has just identified itself. A later life replaces the former one
        // by itself.
        if holder == hello.life || (is_where_it_was && hello.life > holder) {
            return Ok(());
        }
        let taken = self.answers(&member.claim).await;
        if !taken {
            self.close_links_of(&hello.node, holder);
        }
        let taken = taken && !is_where_it_was;
        cluster_sites::sometimes!(crate::sites::NAME_TAKEN, taken);
        if taken { Err(Refusal::NameTaken { holder: addr }) } else { Ok(()) }
    }
}
