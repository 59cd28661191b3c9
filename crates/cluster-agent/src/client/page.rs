//! `cluster page`: serves the status page of an agent, local or remote, to a browser on this machine. It is read-only.
//!
//! Every user of this machine can connect, so each path begins with a secret that only the printed URL has. The page's
//! own links are relative, and keep it. A cookie would not do, because browsers send it to every port of a host.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cluster_admin::internal::admin::{Listening, Server, for_readers};
use cluster_admin::internal::failure::Failure;
use cluster_manager::pool::identity::NodeSecret;
use cluster_manager::pool::identity::internal::NodeSecretInternals;

use super::ask::AdminRequest;
use super::{Agent, print};
use crate::cli::PageArgs;

#[derive(Clone)]
struct Page {
    agent: Agent,
    secret: String,
    shows_data: bool,
}

pub(crate) async fn page(agent: &Agent, args: PageArgs) -> Result<(), Failure> {
    // Fails early if the agent cannot be reached.
    AdminRequest::get("/healthz").of(agent).await?;
    let random = NodeSecret::generate().map_err(|e| Failure::new(format!("cannot make the page's secret: {e}")))?;
    let secret = hex::encode(&random.derive("page")[..16]);
    // A URL stays in a browser's history, so it does not open all that this command may do at the agent.
    let paths = for_readers().chain(args.data.then_some("/layers/{layer}/{route}"));
    let router = paths.fold(Router::new(), |router, path| router.route(&format!("/{{secret}}{path}"), get(pass_on)));
    let page = Page { agent: agent.clone(), secret: secret.clone(), shows_data: args.data };
    let router = router.fallback_service(get(async || refusal())).with_state(page);
    let server = Server::start_page(Listening::at("page's", args.at).await?, router)?;
    print(&format!("the page of {} is at http://{}/{secret}/ until Ctrl-C\n", agent.at(), server.place()))?;
    let asked = tokio::signal::ctrl_c().await;
    server.stop().await;
    asked.map_err(|e| Failure::new(format!("cannot install signal handlers: {e}")))
}

fn refusal() -> Response {
    let reason = "open the whole URL that `cluster page` has printed; it shows only what every reader may see\n";
    (StatusCode::FORBIDDEN, reason).into_response()
}

/// What follows `/SECRET`. The time that this takes does not tell how much of a guess is right.
fn behind<'a>(secret: &str, path: &'a str) -> Option<&'a str> {
    let (given, rest) = path.strip_prefix('/')?.split_at_checked(secret.len())?;
    let difference = given.bytes().zip(secret.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b));
    (difference == 0 && rest.starts_with('/')).then_some(rest)
}

async fn pass_on(State(Page { agent, secret, shows_data }): State<Page>, question: Request) -> Response {
    let path = question.uri().path_and_query().and_then(|path| behind(&secret, path.as_str()));
    let Some(path) = path else { return refusal() };
    let request = if shows_data { AdminRequest::get(path) } else { AdminRequest::get(path).like_a_reader() };
    match request.pass(&agent).await {
        Ok(answer) => answer,
        Err(failure) => (StatusCode::BAD_GATEWAY, failure.to_string()).into_response(),
    }
}
