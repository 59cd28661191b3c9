//! Admin requests from other machines: HTTP on a stream of a link, from a client identified by its certificate.

use std::time::Duration;

use axum::Extension;
use axum::middleware::from_fn;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::router::ChannelTaken;
use cluster_manager::{Channel, Cluster, Context, NodeId, Router, stream_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;

use super::readers::Readers;
use super::visitor::Visitor;
use super::{Parts, bounded, routes};
use crate::cli::Role;

/// The channel on which agents answer clients.
pub const ADMIN: Channel = Channel(4);

/// How long a response in flight may take once the node is stopping.
const DRAIN_GRACE: Duration = Duration::from_millis(500);

/// Starts answering clients. `operators` may also change things.
pub(crate) fn serve(router: &Router, operators: Vec<NodeId>, parts: Parts) -> Result<(), ChannelTaken> {
    let of_operators = Readers::new();
    let of_others = Readers::new();
    let answer = move |context: Context, stream: LinkStream| {
        let (visitor, parts) = (visitor(&context, &operators), parts.clone());
        let readers = if visitor.role() == Role::Operate { of_operators.clone() } else { of_others.clone() };
        async move {
            // `None` if the node is about to stop.
            let Some(cluster) = Cluster::of(&context) else { return };
            let interface_ended = parts.ended.clone();
            let router = routes::router().layer(from_fn(bounded::whole_request)).layer(Extension(visitor));
            let router = router.with_state(parts.of(cluster, readers));
            let service = TowerToHyperService::new(router);
            let mut answering = std::pin::pin!(bounded::http().serve_connection(TokioIo::new(stream), service));
            let ended = tokio::select! {
                biased;
                ended = answering.as_mut() => ended,
                () = interface_ended.cancelled() => return,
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
    router.open_to_clients(ADMIN);
    router.on_stream(ADMIN, stream_fn(answer))
}

fn visitor(context: &Context, operators: &[NodeId]) -> Visitor {
    let is_operator = context.is_client() && operators.contains(context.node());
    Visitor::Client(context.clone(), if is_operator { Role::Operate } else { Role::Read })
}
