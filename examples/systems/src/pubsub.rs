//! Publish and subscribe: each member lists its topics in its metadata, and publishers send only to subscribers.
//!
//! A subscriber receives each publisher's texts in order and at most once. If a member could not be reached, the
//! publisher is told, and the text is not sent again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster_manager::{Channel, Cluster, Context, HandlerError, MemberInfo, Message, NodeId, Outcome, TypedMessage};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::Failure;

/// Texts that may wait for a slow subscriber; then publishers wait.
const WAITING_MAX: usize = 64;

/// A published text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Published {
    topic: String,
    text: String,
}

impl TypedMessage for Published {
    const CHANNEL: Channel = Channel(3);
}

/// A text and its publisher.
pub type News = (NodeId, String);

type Topics = Arc<Mutex<BTreeMap<String, mpsc::Sender<News>>>>;

/// A member that publishes and subscribes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PubSub {
    cluster: Cluster,
    /// Locked only to look up a topic or to add one.
    topics: Topics,
}

fn lock(topics: &Topics) -> MutexGuard<'_, BTreeMap<String, mpsc::Sender<News>>> {
    topics.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The metadata key that marks a subscription to a topic.
fn key_of(topic: &str) -> String {
    format!("topic:{topic}")
}

impl PubSub {
    /// Starts receiving published texts.
    ///
    /// # Errors
    /// The node already has a handler on this channel.
    pub fn start(cluster: Cluster) -> Result<Self, Failure> {
        let topics = Topics::default();
        let subscribed = Arc::clone(&topics);
        cluster.router().on(move |from: Context, Published { topic, text }| {
            let subscriber = lock(&subscribed).get(&topic).cloned();
            async move {
                let subscriber = subscriber.ok_or_else(|| HandlerError::rejected("this node has no subscriber"))?;
                let told = subscriber.send((from.node().clone(), text)).await;
                told.map_err(|_gone| HandlerError::rejected("its subscriber has gone"))
            }
        })?;
        Ok(Self { cluster, topics })
    }

    /// Receives the texts published on a topic, as soon as the other members know of the subscription. Replaces this
    /// member's earlier subscription to the topic.
    ///
    /// # Errors
    /// There are too many topics for the metadata.
    pub async fn subscribe(&self, topic: &str) -> Result<mpsc::Receiver<News>, Failure> {
        let (told, heard) = mpsc::channel(WAITING_MAX);
        lock(&self.topics).insert(topic.to_owned(), told);
        self.cluster.change_metadata([(key_of(topic), Some(String::new()))]).await?;
        Ok(heard)
    }

    /// Publishes to all other members that have subscribed. Returns those that have received the text, and those that
    /// may not have.
    ///
    /// # Errors
    /// The text is too long.
    pub async fn publish(&self, topic: &str, text: &str) -> Result<(Vec<NodeId>, Vec<NodeId>), Failure> {
        let message = Message::of(&Published { topic: topic.to_owned(), text: text.to_owned() })?;
        let key = key_of(topic);
        let wants = |member: &MemberInfo| member.metadata.value(&key).is_some();
        let (mut taken, mut missed) = (Vec::new(), Vec::new());
        let mut outcomes = self.cluster.send_to(wants, message);
        while let Some((node, outcome)) = outcomes.next().await {
            let has_it = matches!(outcome, Ok(Outcome::Delivered { .. }));
            if has_it { &mut taken } else { &mut missed }.push(node);
        }
        Ok((taken, missed))
    }
}
