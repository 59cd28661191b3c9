//! One HTTP request to an agent.

use std::time::Duration;

use axum::body::Body;
use cluster_admin::internal::audience::READER_HEADER;
use cluster_admin::internal::failure::Failure;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::task::JoinSet;

use super::agent::Agent;

/// An agent on the same machine answers at once unless something is wrong with it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Room for 20,000 members with their metadata.
const ANSWER_MAX: usize = 64 * 1024 * 1024;

/// The limit of the crate `http`.
const PATH_LEN_MAX: usize = 65_534;

/// A request.
#[derive(Debug)]
pub(super) struct AdminRequest {
    method: Method,
    path: String,
    body: Option<Value>,
    timeout: Duration,
    is_as_reader: bool,
}

/// A response.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
}

/// A response without an end.
#[derive(Debug)]
pub(super) struct Streaming {
    pub(super) body: Incoming,
    /// Reads from the connection, until this is dropped.
    _connection: JoinSet<()>,
}

impl Answer {
    /// The body, or the agent's error message.
    pub(super) fn success(self) -> Result<Bytes, Failure> {
        if self.status.is_success() { Ok(self.body) } else { Err(refused(self.status, &self.body)) }
    }
}

fn refused(status: StatusCode, body: &[u8]) -> Failure {
    let response: Option<Value> = serde_json::from_slice(body).ok();
    let reason = response.as_ref().and_then(|response| response["error"].as_str());
    Failure::new(reason.map_or_else(|| format!("the agent answers {status}"), str::to_owned))
}

impl AdminRequest {
    pub(super) fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), body: None, timeout: TIMEOUT, is_as_reader: false }
    }

    pub(super) fn post(path: impl Into<String>, body: Option<Value>) -> Self {
        Self { method: Method::POST, path: path.into(), body, timeout: TIMEOUT, is_as_reader: false }
    }

    /// Allows for the time that the agent itself may take.
    pub(super) fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = TIMEOUT.saturating_add(timeout);
        self
    }

    /// Asks for what a reader would see, whatever role the agent gives this command.
    pub(super) const fn like_a_reader(mut self) -> Self {
        self.is_as_reader = true;
        self
    }

    /// Sends the request and reads the whole response.
    pub(super) async fn of(self, agent: &Agent) -> Result<Answer, Failure> {
        let timeout = self.timeout;
        let exchange = async {
            let (response, _connection) = self.begin(agent).await?;
            let status = response.status();
            let body = Limited::new(response.into_body(), ANSWER_MAX).collect().await;
            Ok(Answer { status, body: body.map_err(|e| broken(agent, &e))?.to_bytes() })
        };
        let late = || Err(Failure::new(format!("the agent at {} did not answer within {timeout:?}", agent.at())));
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|_elapsed| late())
    }

    /// Sends a request whose response has no end.
    pub(super) async fn stream(self, agent: &Agent) -> Result<Streaming, Failure> {
        self.stream_or_refusal(agent).await?.map_err(|(_status, why)| why)
    }

    /// The same, for callers that tell refusals apart.
    pub(super) async fn stream_or_refusal(
        self,
        agent: &Agent,
    ) -> Result<Result<Streaming, (StatusCode, Failure)>, Failure> {
        let timeout = self.timeout;
        let late = || Err(Failure::new(format!("the agent at {} did not answer within {timeout:?}", agent.at())));
        let begun = tokio::time::timeout(timeout, self.begin(agent)).await.unwrap_or_else(|_elapsed| late());
        let (response, connection) = begun?;
        if response.status().is_success() {
            return Ok(Ok(Streaming { body: response.into_body(), _connection: connection }));
        }
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_MAX).collect().await.map_err(|e| broken(agent, &e))?;
        Ok(Err((status, refused(status, &body.to_bytes()))))
    }

    /// Sends a request for another client, which gets the response as it arrives.
    pub(super) async fn pass(self, agent: &Agent) -> Result<Response<Body>, Failure> {
        let (response, connection) = self.begin(agent).await?;
        // Keeps the connection open for as long as the body is read.
        let passing = |body: Incoming| {
            body.map_frame(move |frame| {
                let _ = &connection;
                frame
            })
        };
        Ok(response.map(|body| Body::new(passing(body))))
    }

    async fn begin(self, agent: &Agent) -> Result<(Response<Incoming>, JoinSet<()>), Failure> {
        if self.path.len() > PATH_LEN_MAX {
            return Err(Failure::usage(format!(
                "an argument is too long: all of them may take {PATH_LEN_MAX} bytes in a URL"
            )));
        }
        let stream = agent.open().await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|e| broken(agent, &e))?;
        let mut running = JoinSet::new();
        running.spawn(async move {
            // Reading the response reports the same error.
            let _ = connection.await;
        });
        let body = self.body.map(|body| body.to_string()).unwrap_or_default();
        let head = if self.is_as_reader { Request::builder().header(READER_HEADER, "1") } else { Request::builder() };
        let request = head
            .method(self.method)
            .uri(self.path)
            .header(header::HOST, agent.host())
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| broken(agent, &e))?;
        let response = sender.send_request(request).await.map_err(|e| broken(agent, &e))?;
        Ok((response, running))
    }
}

fn broken(agent: &Agent, e: &dyn std::fmt::Display) -> Failure {
    Failure::new(format!("{} does not respond like an agent: {e}; {}", agent.at(), agent.doubt()))
}

/// A path with those parameters that have a value.
pub(super) fn with_query(path: &str, query: &[(&str, Option<String>)]) -> String {
    let given = query.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let pairs =
        Vec::from_iter(given.map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))));
    format!("{path}?{}", pairs.join("&"))
}
