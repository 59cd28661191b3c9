//! Finds the groups that messages are for in this group's store. A message that is stored anywhere else would be lost.

use std::any::TypeId;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Database;
use super::identity::announced_origins;
use crate::caller::address::{Address, Directory};
use crate::entity::EntityType;
use crate::entity::erased::RunError;
use crate::store::Group;
use crate::sync::lock;

/// How often a route is compared with what the receiver's members say of their store.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Routes {
    own: Arc<Address>,
    directory: Arc<Directory>,
    database: Arc<Database>,
    known: Mutex<HashMap<TypeId, Route>>,
    /// The turns that need the same route wait for the first.
    searches: Semaphore,
}

#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) address: Arc<Address>,
    pub(crate) group: Group,
    checked: Instant,
}

impl Routes {
    pub(crate) fn new(own: Arc<Address>, directory: Arc<Directory>, database: Arc<Database>) -> Self {
        Self { own, directory, database, known: Mutex::default(), searches: Semaphore::new(1) }
    }

    pub(crate) async fn to(&self, entity: EntityType) -> Result<Route, RunError> {
        if let Some(route) = self.recall(entity) {
            return Ok(route);
        }
        let address = self.directory.find(entity, &self.own.name).map_err(RunError::Failed)?;
        let _only_search = self.searches.acquire().await;
        if let Some(route) = self.recall(entity) {
            return Ok(route);
        }
        let route = Route { group: self.search(&address).await?, address, checked: Instant::now() };
        lock(&self.known).insert(entity.id, route.clone());
        Ok(route)
    }

    fn recall(&self, entity: EntityType) -> Option<Route> {
        let mut known = lock(&self.known);
        let route = known.get_mut(&entity.id)?;
        if route.checked.elapsed() >= CHECK_INTERVAL {
            if is_elsewhere(&announced_origins(&route.address.host), Some(route.group)) {
                return None;
            }
            route.checked = Instant::now();
        }
        Some(route.clone())
    }

    async fn search(&self, Address { name, count, host, .. }: &Address) -> Result<Group, RunError> {
        // First, because a member announces a group only after it has created it.
        let origins = announced_origins(host);
        let found = self.database.find(name).await.map_err(RunError::NotYet)?;
        match found {
            _ if is_elsewhere(&origins, found) => Err(RunError::Failed(format!(
                "a message is for the group {name:?}, which is served from another database than {:?}: give both the same one",
                self.own.name
            ))),
            None => Err(RunError::NotYet(format!(
                "a message is for the group {name:?}, which is not in the store: check its name, and let a node serve it"
            ))),
            Some(group) if group.shards != *count => Err(RunError::Failed(format!(
                "a message is for the group {name:?}, which has {} shards in the store, and {count} on this node",
                group.shards
            ))),
            Some(group) => Ok(group),
        }
    }

    pub(crate) fn address_of(&self, group: Group) -> Option<Arc<Address>> {
        if group == self.database.group() {
            return Some(Arc::clone(&self.own));
        }
        lock(&self.known).values().find(|route| route.group == group).map(|route| Arc::clone(&route.address))
    }

    /// A commit fails if one of them is out of date, as after a restore.
    pub(crate) fn forget_all(&self) {
        lock(&self.known).clear();
    }
}

fn is_elsewhere(announced: &[u64], found: Option<Group>) -> bool {
    !announced.is_empty() && found.is_none_or(|group| !announced.contains(&group.origin))
}
