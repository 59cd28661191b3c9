//! A client for JSON over HTTP.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::Serialize;
use tokio::time::timeout;

use crate::Failure;

/// Above the server's own.
const TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) struct Http(Client<HttpConnector, Full<Bytes>>);

impl Http {
    pub(crate) fn new() -> Self {
        Self::keeping(usize::MAX)
    }

    /// Makes a connection for each request.
    pub(crate) fn without_keep_alive() -> Self {
        Self::keeping(0)
    }

    fn keeping(idle_connections: usize) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self(Client::builder(TokioExecutor::new()).pool_max_idle_per_host(idle_connections).build(connector))
    }

    pub(crate) async fn get(&self, url: &str) -> Result<Bytes, Failure> {
        self.send(Request::get(url).body(Full::default())?).await
    }

    pub(crate) async fn post(&self, url: &str, id: &str, body: &impl Serialize) -> Result<Bytes, Failure> {
        let request = Request::post(url).header("content-type", "application/json").header("idempotency-key", id);
        self.send(request.body(serde_json::to_vec(body)?.into())?).await
    }

    /// A refusal by the wallet's rules is an answer.
    async fn send(&self, request: Request<Full<Bytes>>) -> Result<Bytes, Failure> {
        let exchange = async {
            let response = self.0.request(request).await?;
            let status = response.status();
            let body = response.into_body().collect().await?.to_bytes();
            if status.is_success() || status == StatusCode::CONFLICT {
                return Ok(body);
            }
            Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into())
        };
        timeout(TIMEOUT, exchange).await?
    }
}
