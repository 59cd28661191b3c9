//! Requests that pass from node to node, as one OpenTelemetry trace.
//!
//! With the feature `opentelemetry` of `cluster-manager`, a request carries the span in which it was made (in the W3C
//! format), and the handler's span becomes its child, on whatever node it runs. The application only has to configure
//! where spans are sent.

use cluster_manager::{Channel, Cluster, Context, HandlerError, NodeId, TypedRequest};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::{Layer as _, registry};

/// Sends the spans of this process to the provider, for example over OTLP with an exporter of the crate
/// `opentelemetry-otlp`. Leaves out the internal spans of the cluster crates, except for requests.
///
/// # Panics
/// A global subscriber has been set already.
pub fn follow_spans(provider: &SdkTracerProvider) {
    let wanted = Targets::new()
        .with_default(tracing::Level::INFO)
        .with_target("cluster_manager::cluster::messages", tracing::Level::DEBUG)
        // A node's own span lasts as long as the node, and would put everything into one trace.
        .with_target("cluster_manager::start", LevelFilter::OFF);
    let spans = tracing_opentelemetry::layer().with_tracer(provider.tracer("books")).with_filter(wanted);
    tracing::subscriber::set_global_default(registry().with(spans)).expect("no subscriber is set yet");
}

/// Asks which member has a book.
#[derive(Debug, Serialize, Deserialize)]
pub struct Find {
    /// The title of the book.
    pub title: String,
    /// The members to ask next if the book is not here.
    pub then: Vec<NodeId>,
}

impl TypedRequest for Find {
    const CHANNEL: Channel = Channel(1);
    type Reply = Option<NodeId>;
}

/// Looks for the book here, then asks the next member.
///
/// # Errors
/// The next member cannot be asked.
pub async fn find(context: Context, mut find: Find, own: &[&str]) -> Result<Option<NodeId>, HandlerError> {
    let cluster = Cluster::of(&context).ok_or_else(|| HandlerError::rejected("this node is shutting down"))?;
    tracing::info!(title = find.title, "looking");
    if own.contains(&find.title.as_str()) {
        return Ok(Some(cluster.node().clone()));
    }
    let Some(next) = find.then.pop() else { return Ok(None) };
    Ok(cluster.ask(&next, &find, Duration::from_secs(5)).await?)
}
