//! A replicated key-value store behind HTTP.

mod db;
mod store;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use store::{Error, KeyValues};

type Answer<T> = Result<T, (StatusCode, String)>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [directory, address] = &arguments[..] else { return Err("usage: replicated_store DIRECTORY ADDRESS".into()) };
    cluster_admin::init_logging()?;
    let listener = tokio::net::TcpListener::bind(address).await?;
    let node = cluster_admin::Node::from_env().await?;
    let routes = axum::Router::new()
        .route("/keys/{key}", get(read).put(write).delete(delete))
        .route("/repair", post(async |State(all): State<KeyValues>| all.repair().await.map_err(failed)))
        .with_state(KeyValues::start(node.cluster(), directory.as_ref()).await?);
    let server = axum::serve(listener, routes).with_graceful_shutdown(node.stopping());
    Ok(node.run_with(server).await??)
}

async fn read(State(all): State<KeyValues>, Path(key): Path<String>) -> Answer<String> {
    let (_, value) = all.get(&key).await.map_err(failed)?;
    value.ok_or((StatusCode::NOT_FOUND, String::new()))
}

async fn write(State(all): State<KeyValues>, Path(key): Path<String>, value: String) -> Answer<()> {
    all.set(&key, Some(value)).await.map_err(failed)
}

async fn delete(State(all): State<KeyValues>, Path(key): Path<String>) -> Answer<()> {
    all.set(&key, None).await.map_err(failed)
}

fn failed(error: Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}
