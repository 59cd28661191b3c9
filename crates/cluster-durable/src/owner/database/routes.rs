//! A cache of *routes*, each of which leads from an entity type to its group in this group's store.
//!
//! A message is committed together with its sender's state, so it lands in the sender's store. If the receiving group
//! is served from another database, nobody would ever read the message. So a route is given out only while the
//! receiver's members announce the *origin* (the identity) that the group has here, or announce nothing.

use std::any::TypeId;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::Database;
use super::identity::announced_origins;
use crate::caller::address::{Address, Directory};
use crate::entity::EntityType;
use crate::entity::erased::{Cause, RunError};
use crate::store::Group;
use crate::store::calls::pause_after;

/// How often a route is compared with what the receiver's members say of their store.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Routes {
    own: Arc<Address>,
    /// Gives the `Address` of an entity type on this node: its group's name, count of shards and members.
    directory: Arc<Directory>,
    database: Arc<Database>,
    known: Mutex<HashMap<TypeId, Route>>,
    /// One search runs at a time, so the turns that need the same route share one call to the store.
    searches: Semaphore,
}

#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) address: Arc<Address>,
    pub(crate) group: Group,
    checked: Instant,
}

enum SearchError {
    /// The call to the store has failed, and can be repeated.
    Store(String),
    /// The error is `NotYet` if the group may still be created, and `Failed` if the setup is wrong.
    NoRoute(RunError),
}

impl Routes {
    pub(crate) fn new(own: Arc<Address>, directory: Arc<Directory>, database: Arc<Database>) -> Self {
        Self { own, directory, database, known: Mutex::default(), searches: Semaphore::new(1) }
    }

    /// Finds the route for a handler that sends to `entity`. `cause` says whether that handler runs for a request or
    /// for a stored message. If the store fails, a request is refused, since its caller repeats it. A message waits
    /// here instead: a failed run would be postponed, and would repeat whatever its handler has done.
    pub(crate) async fn to(&self, entity: EntityType, cause: Cause) -> Result<Route, RunError> {
        let may_wait = cause != Cause::Request;
        let mut failures = 0;
        loop {
            match self.try_find(entity).await {
                Ok(route) => return Ok(route),
                Err(SearchError::NoRoute(error)) => return Err(error),
                Err(SearchError::Store(_)) if may_wait => failures += 1,
                Err(SearchError::Store(reason)) => return Err(RunError::NotYet(reason)),
            }
            sleep(pause_after(failures)).await;
        }
    }

    async fn try_find(&self, entity: EntityType) -> Result<Route, SearchError> {
        if let Some(route) = self.cached(entity) {
            return Ok(route);
        }
        let address =
            self.directory.find(entity, &self.own.name).map_err(RunError::Failed).map_err(SearchError::NoRoute)?;
        let _only_search = self.searches.acquire().await;
        if let Some(route) = self.cached(entity) {
            return Ok(route);
        }
        let route = Route { group: self.search(&address).await?, address, checked: Instant::now() };
        self.known.lock().insert(entity.id, route.clone());
        Ok(route)
    }

    fn cached(&self, entity: EntityType) -> Option<Route> {
        let mut known = self.known.lock();
        let route = known.get_mut(&entity.id)?;
        if route.checked.elapsed() >= CHECK_INTERVAL {
            if is_elsewhere(&announced_origins(&route.address.host), Some(route.group)) {
                return None;
            }
            route.checked = Instant::now();
        }
        Some(route.clone())
    }

    async fn search(&self, Address { name, count, host, .. }: &Address) -> Result<Group, SearchError> {
        // The announcements are read before the store, because a member announces a group only after creating it.
        let origins = announced_origins(host);
        let found = self.database.find(name).await.map_err(SearchError::Store)?;
        let group = match found {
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
        };
        group.map_err(SearchError::NoRoute)
    }

    pub(crate) fn address_of(&self, group: Group) -> Option<Arc<Address>> {
        if group == self.database.group() {
            return Some(Arc::clone(&self.own));
        }
        self.known.lock().values().find(|route| route.group == group).map(|route| Arc::clone(&route.address))
    }

    /// Empties the cache. A commit fails if one of its routes is out of date, as after a restore.
    pub(crate) fn forget_all(&self) {
        self.known.lock().clear();
    }
}

/// Whether members serve the group, and none of them from this store.
fn is_elsewhere(announced: &[u64], found: Option<Group>) -> bool {
    !announced.is_empty() && found.is_none_or(|group| !announced.contains(&group.origin))
}
