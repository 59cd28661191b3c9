//! One service on two databases. It serves until it is stopped, so it is only compiled here, and `tests/recipes` runs it.

use axum::extract::{Path, State};
use axum::{Json, Router, http::StatusCode, routing::post};
use cluster_durable::store::{self, Options};
use cluster_durable::{Channel, Durable, DurableError, Entity, HandlerError, Settings, StoreReadiness, Turn};
use std::{env, time::Duration};

/// The accounts in the database with this number.
struct Bank<const DATABASE: u16>;

impl<const DATABASE: u16> Entity for Bank<DATABASE> {
    const CHANNEL: Channel = Channel(10 + DATABASE);
    type State = u64;
    /// The amount to deposit.
    type Request = u32;
    type Reply = u64;

    async fn handle(&self, _: &mut Turn<Self>, balance: &mut u64, amount: u32) -> Result<u64, HandlerError> {
        *balance += u64::from(amount);
        Ok(*balance)
    }
}

#[derive(Clone)]
struct Accounts {
    first: Durable<Bank<1>>,
    second: Durable<Bank<2>>,
}

async fn deposit(
    State(accounts): State<Accounts>,
    Path((tenant, account)): Path<(u32, String)>,
    Json(amount): Json<u32>,
) -> Result<Json<u64>, (StatusCode, String)> {
    let (key, timeout) = (format!("{tenant}/{account}"), Duration::from_secs(15));
    let balance = match tenant {
        1000..2000 => accounts.first.ask(&key, amount, timeout).await,
        2000..3000 => accounts.second.ask(&key, amount, timeout).await,
        _ => return Err((StatusCode::NOT_FOUND, "no such tenant".into())),
    };
    balance.map(Json).map_err(|error| match error {
        DurableError::Unknown(_) => (StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        _ => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    cluster_admin::init_logging()?;
    let variable = |name| env::var(name).map_err(|_| format!("{name} is missing"));
    let listener = tokio::net::TcpListener::bind(variable("HTTP_ADDRESS")?).await?;
    let second_store = store::connect_with(&variable("SECOND_DATABASE_URL")?, Options::default().lazy()).await?;
    let (node, first_store) = cluster_durable::start().await?;

    let mut settings = Settings::default();
    settings.readiness = StoreReadiness::Any;
    let first = Durable::new(node.cluster(), "accounts-1", 32)?;
    let second = Durable::new(node.cluster(), "accounts-2", 32)?;
    first.serve(Bank::<1>, first_store, settings.clone()).await?;
    second.serve(Bank::<2>, second_store, settings).await?;

    let routes = Router::new().route("/tenants/{tenant}/accounts/{account}", post(deposit));
    let routes = routes.with_state(Accounts { first, second }).fallback_service(node.admin().probes());
    let server = axum::serve(listener, routes).with_graceful_shutdown(node.stopping());
    Ok(node.run_with(server).await??)
}
