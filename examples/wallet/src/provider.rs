//! A provider behind plain HTTP. It answers 200 if it has paid, and 402 if it declines.

use axum::body::Body;
use axum::http::{Request, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::json;

use crate::payouts::{Answer, Provider};

pub(crate) struct HttpProvider {
    client: Client<HttpConnector, Body>,
    url: Uri,
}

impl HttpProvider {
    pub(crate) fn new(url: Uri) -> Self {
        Self { client: Client::builder(TokioExecutor::new()).build_http(), url }
    }
}

impl Provider for HttpProvider {
    fn pay<'a>(&'a self, idempotency_key: &'a str, amount: u32) -> Answer<'a> {
        Box::pin(async move {
            let body = json!({ "idempotency_key": idempotency_key, "amount": amount }).to_string();
            let request = Request::post(&self.url).header("content-type", "application/json").body(body.into());
            let response = self.client.request(request.map_err(|error| error.to_string())?).await;
            match response.map_err(|error| format!("the provider does not answer: {error}"))?.status() {
                StatusCode::OK => Ok(true),
                StatusCode::PAYMENT_REQUIRED => Ok(false),
                status => Err(format!("the provider has answered {status}")),
            }
        })
    }
}
