//! `cluster page`: serves the status page of an agent, local or remote, to a browser on this machine. It is read-only.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cluster_admin::admin::{Listening, Server, for_readers};
use cluster_admin::failure::Failure;

use super::ask::AdminRequest;
use super::{Agent, print};
use crate::cli::PageArgs;

pub(crate) async fn page(agent: &Agent, args: PageArgs) -> Result<(), Failure> {
    // Fails early if the agent cannot be reached.
    AdminRequest::get("/healthz").of(agent).await?;
    // Every user of this machine can ask here, whatever this command may do at the agent.
    let paths = for_readers().chain(args.data.then_some("/layers/{layer}/{route}"));
    let router = paths.fold(Router::new(), |router, path| router.route(path, get(pass_on)));
    let refuse = get(|| async { (StatusCode::FORBIDDEN, "this address shows only what every reader may see\n") });
    let router = router.fallback_service(refuse).with_state(agent.clone());
    let server = Server::start_page(Listening::at("page's", args.at).await?, router)?;
    print(&format!("the page of {} is at http://{}/ until Ctrl-C\n", agent.at(), server.place()))?;
    let asked = tokio::signal::ctrl_c().await;
    server.stop().await;
    asked.map_err(|e| Failure::new(format!("cannot install signal handlers: {e}")))
}

async fn pass_on(State(agent): State<Agent>, question: Request) -> Response {
    let path = question.uri().path_and_query().map_or("/", |path| path.as_str());
    match AdminRequest::get(path).pass(&agent).await {
        Ok(answer) => answer,
        Err(failure) => (StatusCode::BAD_GATEWAY, failure.to_string()).into_response(),
    }
}
