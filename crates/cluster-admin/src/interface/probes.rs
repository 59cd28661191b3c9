//! The routes of `--metrics` for another server. Only the types of `http` and `tower-service` show.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use cluster_manager::Cluster;
use tower_service::Service;

use crate::admin;

/// A tower service that answers `GET /healthz`, `/readyz` and `/metrics`, and other paths with 404. It leaves out the
/// descriptions of problems. Cheap to clone; it keeps its node alive.
///
/// ```
/// fn routes(admin: &cluster_admin::Admin) -> axum::Router {
///     axum::Router::new().nest_service("/internal", admin.probes())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Probes(axum::Router);

impl Probes {
    pub(super) fn new(cluster: Cluster, exporters: admin::Exporters) -> Self {
        Self(admin::probes(cluster, exporters))
    }
}

impl<B> Service<Request<B>> for Probes {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<String>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let response = self.0.call(request.map(|_| Body::empty()));
        Box::pin(async move {
            let (head, body) = response.await?.into_parts();
            // These routes answer with a text in memory.
            let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
            Ok(Response::from_parts(head, String::from_utf8_lossy(&body).into_owned()))
        })
    }
}
