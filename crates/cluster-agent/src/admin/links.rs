//! Admin requests from other machines: HTTP on a stream of a link, from a client identified by its certificate.

use std::time::Duration;

use axum::Extension;
use axum::middleware::from_fn;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::router::ChannelTaken;
use cluster_manager::{Channel, Cluster, Context, NodeId, stream_fn};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;

use super::visitor::Visitor;
use super::{Parts, bounded, routes};
use crate::cli::Role;

/// The channel on which agents answer clients.
pub(crate) const ADMIN: Channel = Channel(4);

/// How long a response in flight may take once the node is stopping.
const DRAIN_GRACE: Duration = Duration::from_millis(500);

/// Starts answering clients. `operators` may also change things.
pub(crate) fn serve(cluster: &Cluster, operators: Vec<NodeId>, parts: Parts) -> Result<(), ChannelTaken> {
    let answer = move |context: Context, stream: LinkStream| {
        let (visitor, parts) = (visitor(&context, &operators), parts.clone());
        async move {
            // `None` if the node is about to stop.
            let Some(cluster) = Cluster::of(&context) else { return };
            let router = routes().layer(from_fn(bounded::whole_request)).layer(Extension(visitor));
            let router = router.with_state(parts.of(cluster));
            let service = TowerToHyperService::new(router);
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(bounded::QUESTION);
            let mut answering = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
            let ended = tokio::select! {
                ended = answering.as_mut() => ended,
                () = context.winding_down() => {
                    answering.as_mut().graceful_shutdown();
                    tokio::time::timeout(DRAIN_GRACE, answering).await.unwrap_or(Ok(()))
                }
            };
            if let Err(error) = ended {
                tracing::debug!(client = %context.node(), %error, "an admin response was not completed");
            }
        }
    };
    cluster.router().on_stream(ADMIN, stream_fn(answer))
}

fn visitor(context: &Context, operators: &[NodeId]) -> Visitor {
    let is_client = context.link().is_some_and(|link| link.remote().client);
    let is_operator = is_client && operators.contains(context.node());
    Visitor::Client(context.clone(), if is_operator { Role::Operate } else { Role::Read })
}
