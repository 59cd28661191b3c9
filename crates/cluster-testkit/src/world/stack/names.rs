//! The world's name server and its faults.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::JoinSeed;
use cluster_pool::resolver::Resolver;
use cluster_types::internal::sync::Mutex;

use super::StackWorld;
use crate::reachable;
use crate::scenario::NameFault;
use crate::world::{addr_of, name_of};

/// The addresses of each name, and the fault of the server. Clones share the same server.
#[derive(Debug, Clone, Default)]
pub(super) struct Names(Arc<Mutex<Service>>);

#[derive(Debug, Default)]
struct Service {
    names: BTreeMap<String, Vec<SocketAddr>>,
    fault: Option<NameFault>,
}

impl Names {
    /// The server's current answer and its delay; `None` if it does not answer.
    fn answer(&self, name: &str) -> Option<(Duration, Result<Vec<SocketAddr>, String>)> {
        let service = self.0.lock();
        let found = || service.names.get(name).cloned().ok_or_else(|| "no such name".to_owned());
        match &service.fault {
            None => Some((Duration::ZERO, found())),
            Some(NameFault::Late(by_ms)) => {
                reachable!("a name lookup is answered late");
                Some((Duration::from_millis(*by_ms), found()))
            }
            Some(NameFault::Unknown) => Some((Duration::ZERO, Err("no such name".to_owned()))),
            Some(NameFault::Wrong(nodes)) => {
                reachable!("a name lookup returns the addresses of other nodes");
                Some((Duration::ZERO, Ok(nodes.iter().map(|&node| addr_of(node)).collect())))
            }
            Some(NameFault::Hang) => {
                reachable!("a name lookup is never answered");
                None
            }
        }
    }
}

#[async_trait]
impl Resolver for Names {
    async fn resolve(&self, name: &str) -> Result<Vec<SocketAddr>, String> {
        let Some((after, answer)) = self.answer(name) else { return std::future::pending().await };
        if !after.is_zero() {
            tokio::time::sleep(after).await;
        }
        answer
    }
}

impl StackWorld {
    /// Makes a name with a port resolve to these nodes only, from now on.
    pub fn set_name(&mut self, name: &str, nodes: &[usize]) {
        self.note(&format!("{name} is {nodes:?}"));
        let addrs = nodes.iter().map(|&node| addr_of(node)).collect();
        self.names.0.lock().names.insert(name.to_owned(), addrs);
    }

    /// Gives the name server a fault from now on, or none.
    pub fn set_name_fault(&mut self, fault: Option<NameFault>) {
        self.note(&format!("names: {fault:?}"));
        self.names.0.lock().fault = fault;
    }

    /// Like [`start`](Self::start), joining through a name.
    ///
    /// # Panics
    /// As [`start`](Self::start), and if `name` is not a name with a port.
    pub fn start_through(&mut self, i: usize, name: &str) {
        let seed = name.parse().unwrap_or_else(|e| panic!("{e}"));
        self.start_with(i, vec![seed]);
    }

    /// The seeds for these nodes: names or addresses, depending on the world's settings.
    pub(super) fn seeds_of(&self, nodes: &[usize]) -> Vec<JoinSeed> {
        nodes
            .iter()
            .map(|&node| if self.config.names { self.named(node) } else { JoinSeed::Addr(addr_of(node)) })
            .collect()
    }

    fn named(&self, node: usize) -> JoinSeed {
        let name = format!("{}:{}", name_of(node), addr_of(node).port());
        let addr = self.hosts.get(node).map_or_else(|| addr_of(node), |host| host.addr);
        self.names.0.lock().names.insert(name.clone(), vec![addr]);
        JoinSeed::Name(name)
    }
}
