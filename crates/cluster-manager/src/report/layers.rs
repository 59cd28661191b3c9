//! The seam through which a layer above this crate adds metrics, and routes of the admin interface. Neither this crate nor
//! that interface knows what they mean.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use cluster_types::internal::sync::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::metrics::{Definition, Kind};

/// The announcement of every store of `cluster-replicas`.
pub const STORE_KEY: &str = "replicas";

/// What one layer does for one group of shards on this node.
#[async_trait]
pub trait Layer: Send + Sync {
    /// Its routes are below `/layers/NAME`.
    fn name(&self) -> &str;

    /// The name of the group.
    fn group(&self) -> &str;

    /// Each is a [`metric`]. They are read on every scrape, so this must not wait.
    fn metrics(&self) -> Vec<(Definition, f64)>;

    /// An object about this node's part. It must take well under a second.
    ///
    /// Only an operator sees all of it. Others see its numbers and flags, `group`, `history`, and those `problems` that
    /// health shows them. Any other list is empty for them, and any other field is null.
    async fn status(&self) -> Value;

    /// Answers an operator for the whole group.
    async fn answer(&self, request: LayerRequest) -> Result<Value, LayerError>;
}

/// An operator's call of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRequest {
    /// Whether it was a `POST`.
    pub may_change: bool,
    /// The last part of its path.
    pub route: String,
    /// Without the group.
    pub parameters: BTreeMap<String, String>,
}

/// Each says what is wrong, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayerError {
    /// A parameter is wrong.
    Invalid(String),
    /// The route, or what the request names, does not exist.
    NotFound(String),
    /// It cannot be done as things stand.
    Conflict(String),
    /// Another attempt may succeed.
    Unavailable(String),
}

/// A counter or a gauge with a series for each group.
#[must_use]
pub const fn metric(name: &'static str, kind: Kind, meaning: &'static str) -> Definition {
    Definition { name, kind, label: "group", meaning }
}

/// The layers of a node.
#[derive(Debug, Default)]
pub struct Layers {
    groups: Mutex<Vec<Weak<dyn Layer>>>,
    /// At most one value of each type.
    states: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    is_deployed: bool,
}

impl Layers {
    pub(crate) fn new(is_deployed: bool) -> Self {
        Self { is_deployed, ..Self::default() }
    }

    /// Whether the node may be one of production. A layer then creates no store of its own accord. This holds for all nodes
    /// but those of `Cluster::local`, of `Cluster::builder` in the profile `local`, and of `ClusterBuilder::for_trials`.
    #[must_use]
    pub const fn is_deployed(&self) -> bool {
        self.is_deployed
    }

    /// The node's one value of this type, in which a layer keeps what its groups share. The node owns it, so it must
    /// not hold a [`Cluster`](crate::Cluster).
    #[must_use]
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = self.states.lock();
        states.iter().find_map(|state| Arc::clone(state).downcast().ok()).unwrap_or_else(|| {
            let state = Arc::<T>::default();
            states.push(Arc::clone(&state) as _);
            state
        })
    }

    /// It counts until it is dropped.
    pub fn add(&self, layer: &Arc<impl Layer + 'static>) {
        let mut all = self.groups.lock();
        all.retain(|layer| layer.strong_count() > 0);
        all.push(Arc::downgrade(layer) as _);
    }

    /// In the order in which they were added.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<dyn Layer>> {
        self.groups.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
