//! Keeps each key on its replicas, and reads and writes it at a quorum.

use std::path::Path;
use std::time::Duration;

use cluster_manager::{Channel, Cluster, TypedRequest};
use cluster_replicas::{Handoff, Replicas};
use serde::{Deserialize, Serialize};

use crate::db::{Db, Versioned};

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Get(String);

impl TypedRequest for Get {
    const CHANNEL: Channel = Channel(10);
    type Reply = Versioned;
}

#[derive(Serialize, Deserialize)]
struct Put(String, Versioned);

impl TypedRequest for Put {
    const CHANNEL: Channel = Channel(11);
    type Reply = ();
}

#[derive(Clone)]
pub(crate) struct KeyValues {
    replicas: Replicas,
    db: Db,
}

impl KeyValues {
    pub(crate) async fn start(cluster: &Cluster, directory: &Path) -> Result<Self, Error> {
        let replicas = Replicas::new(cluster);
        let db = Db::open(directory)?;
        let [for_handoffs, for_gets, for_puts] = [db.clone(), db.clone(), db.clone()];
        let store = replicas.store(directory, move |handoff| hand_off(for_handoffs.clone(), handoff)).await?;
        store.answer(move |_from, Get(key)| for_gets.clone().get(key))?;
        store.answer(move |_from, Put(key, new)| for_puts.clone().merge(key, new))?;
        Ok(Self { replicas, db })
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Versioned, Error> {
        let quorum = self.replicas.read(key, &Get(key.into()), TIMEOUT).await?;
        Ok(quorum.replies.into_iter().map(|(_node, held)| held).max().unwrap_or_default())
    }

    /// It reads first, so that its version exceeds that of every acknowledged write.
    pub(crate) async fn set(&self, key: &str, value: Option<String>) -> Result<(), Error> {
        let (counter, _) = self.get(key).await?;
        self.replicas.write(key, &Put(key.into(), (counter + 1, value)), TIMEOUT).await?;
        Ok(())
    }

    /// Writes every entry of this disk to its present owners, with the version that it has.
    pub(crate) async fn repair(&self) -> Result<(), Error> {
        let mut after = None;
        while let Some((key, held)) = self.db.next(after).await? {
            self.replicas.write(&key, &Put(key.clone(), held), TIMEOUT).await?;
            after = Some(key);
        }
        Ok(())
    }
}

async fn hand_off(db: Db, handoff: Handoff) -> Result<(), Error> {
    match handoff {
        Handoff::Copy(copier) => {
            let mut after = None;
            while let Some((key, held)) = db.next(after).await? {
                copier.send(&key, &Put(key.clone(), held)).await?;
                after = Some(key);
            }
        }
        Handoff::Delete(keys) => db.remove(keys).await?,
    }
    Ok(())
}
