//! What all searches share: from seeds to addresses, and from those to the ones where no member is known.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::SharedNodeRegistry;
use cluster_pool::Spawner;
use cluster_pool::pool::WeakPool;
use cluster_types::{Claim, Seed};
use futures_util::future::join_all;
use tokio::sync::mpsc;

use crate::driver::Command;
use crate::joining::address::OwnAddrs;
use crate::joining::join::JoinSeed;
use crate::joining::lookups::Lookups;
use crate::machine::clock::Clock;

/// The timeout for resolving a name in an answer. It does not affect the other names.
const NAME_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of names that one answer may contain, and of addresses in total.
const NAMES_MAX: usize = 256;
pub(super) const ADDRESSES_MAX: usize = 4_096;

/// What searches need from the node.
#[derive(Debug)]
pub(crate) struct SearchContext {
    pub(crate) own: Claim,
    pub(crate) own_addrs: OwnAddrs,
    pub(crate) pool: WeakPool,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) lookups: Lookups,
    /// Weak, so that a search does not keep an abandoned node alive.
    pub(crate) commands: mpsc::WeakSender<Command>,
    pub(crate) spawner: Arc<dyn Spawner>,
    pub(crate) clock: Clock,
    pub(crate) seed: Seed,
}

/// The addresses that an answer leads to.
pub(super) struct Places {
    pub(super) places: BTreeSet<SocketAddr>,
    /// The number of addresses skipped because there were too many.
    pub(super) left_out: u64,
    /// The error of a name that could not be resolved.
    pub(super) doubt: Option<String>,
}

impl SearchContext {
    pub(super) fn has_peers(&self) -> bool {
        let members = self.registry.snapshot();
        members.iter().any(|member| member.state().is_live() && *member.node() != self.own.node)
    }

    pub(super) async fn send(&self, command: Command) {
        if let Some(commands) = self.commands.upgrade() {
            // The node may have stopped.
            let _ = commands.send(command).await;
        }
    }

    /// Returns all addresses in an answer. All names are resolved at the same time.
    pub(super) async fn places(&self, seeds: Vec<JoinSeed>) -> Places {
        let (mut places, mut names) = (BTreeSet::new(), BTreeSet::new());
        for seed in seeds {
            match seed {
                JoinSeed::Addr(addr) => drop(places.insert(addr)),
                JoinSeed::Name(name) => drop(names.insert(name)),
            }
        }
        let mut left_out = names.len().saturating_sub(NAMES_MAX);
        let resolved = names.into_iter().take(NAMES_MAX).map(|name| async move {
            let found = self.lookups.resolve(&name, NAME_TIMEOUT).await;
            found.map_err(|reason| format!("{name} cannot be resolved: {reason}"))
        });
        let mut doubt = None;
        for found in join_all(resolved).await {
            match found {
                Ok(found) => places.extend(found),
                Err(reason) => doubt = Some(reason),
            }
        }
        left_out += places.len().saturating_sub(ADDRESSES_MAX);
        Places { places: places.into_iter().take(ADDRESSES_MAX).collect(), left_out: left_out as u64, doubt }
    }

    /// Keeps the addresses that belong neither to a live member nor to this node. While this node is alone, the address
    /// that it advertises may be that of the seed whose settings were copied.
    pub(super) fn unknown(&self, places: &BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
        let (members, has_peers) = (self.registry.snapshot(), self.has_peers());
        let all_of = |claim: &Claim| [Some(claim.addr), claim.facts.also_at()].into_iter().flatten();
        let live = members.iter().filter(|member| has_peers && member.state().is_live());
        let known: BTreeSet<SocketAddr> = live.flat_map(|member| all_of(&member.claim)).collect();
        places.difference(&known).copied().filter(|addr| !self.own_addrs.contains(*addr)).collect()
    }
}
