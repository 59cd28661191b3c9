//! The store over HTTP, for people and for programs that speak nothing else.

use std::net::SocketAddr;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use raft_kv::Failure;
use raft_kv::change::{Change, Outcome, Ticket, Write};
use raft_kv::node::Replica;
use raft_kv::protocol::{Answer, Asked, Operation, Refusal};

pub(super) async fn serve(addr: SocketAddr, node: Replica) -> Result<(), Failure> {
    let listener = tokio::net::TcpListener::bind(addr).await.map_err(|error| format!("--http {addr}: {error}"))?;
    // The server also runs if no one reads this line.
    let _ = say!("HTTP clients can use http://{}/keys/KEY", listener.local_addr()?);
    let keys = get(read).put(write).delete(delete);
    let router = Router::new().route("/keys/{*key}", keys).route("/status", get(status)).with_state(node);
    Ok(axum::serve(listener, router).await?)
}

async fn read(State(node): State<Replica>, Path(key): Path<String>) -> Response {
    respond(node.answer(Asked { operation: Operation::Get(key), forwarded: false }).await)
}

async fn write(State(node): State<Replica>, Path(key): Path<String>, value: Bytes) -> Response {
    change(&node, Change::Put(key, value)).await
}

async fn delete(State(node): State<Replica>, Path(key): Path<String>) -> Response {
    change(&node, Change::Delete(key)).await
}

async fn status(State(node): State<Replica>) -> Response {
    Json(node.status()).into_response()
}

/// HTTP clients have no tickets: a change that they send again is applied again.
async fn change(node: &Replica, change: Change) -> Response {
    let operation = Operation::Write(Write { ticket: Ticket::default(), change });
    respond(node.answer(Asked { operation, forwarded: false }).await)
}

fn respond(answer: Result<Answer, Refusal>) -> Response {
    match answer {
        Ok(Answer::Value(Some(value))) => value.into_response(),
        Ok(Answer::Value(None)) => (StatusCode::NOT_FOUND, "the key has no value\n").into_response(),
        Ok(Answer::Outcome(Outcome::Done(_before))) => StatusCode::NO_CONTENT.into_response(),
        Ok(other) => (StatusCode::CONFLICT, format!("{other:?}\n")).into_response(),
        Err(refusal) => (StatusCode::SERVICE_UNAVAILABLE, format!("{refusal}\n")).into_response(),
    }
}
