//! An order and its payment, as two groups. It serves until it is stopped, so it is only compiled.

use axum::extract::{Path, State};
use axum::{Json, Router, http::StatusCode, routing::post};
use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Debug, Default, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Order {
    #[default]
    New,
    Open {
        cents: u32,
    },
    Charging,
    Paid,
    Closed,
    /// The provider has never answered, so somebody has to ask it.
    InDoubt,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Place { cents: u32 },
    Pay,
    Expire,
    Charged(Option<bool>),
    Settle { is_paid: bool },
}

struct Orders;

impl Entity for Orders {
    const CHANNEL: Channel = Channel(10);
    type State = Order;
    type Request = Event;
    type Reply = Order;

    async fn handle(&self, turn: &mut Turn<Self>, order: &mut Order, event: Event) -> Result<Order, HandlerError> {
        *order = match (*order, event) {
            (Order::New, Event::Place { cents }) => {
                turn.set_timer("expiry", Event::Expire, turn.now() + Duration::from_secs(900));
                Order::Open { cents }
            }
            (Order::Open { cents }, Event::Pay) => {
                turn.cancel_timer("expiry");
                turn.send_to::<Payments>(turn.key().to_owned(), cents);
                Order::Charging
            }
            (Order::Open { .. }, Event::Expire) | (Order::Charging, Event::Charged(Some(false))) => Order::Closed,
            (Order::Charging, Event::Charged(Some(true))) => Order::Paid,
            (Order::Charging, Event::Charged(None)) => Order::InDoubt,
            (Order::InDoubt, Event::Settle { is_paid: true }) => Order::Paid,
            (Order::InDoubt, Event::Settle { is_paid: false }) => Order::Closed,
            (unchanged, _) => unchanged,
        };
        Ok(*order)
    }

    fn operator_may_ask(event: &Event) -> bool {
        matches!(event, Event::Settle { .. })
    }
}

/// Its keys are those of the orders. Put the provider's client in here.
struct Payments;

impl Entity for Payments {
    const CHANNEL: Channel = Channel(11);
    const MESSAGE_TIMEOUT: Duration = Duration::from_secs(8);
    type State = ();
    type Request = u32;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, (): &mut (), cents: u32) -> Result<(), HandlerError> {
        let is_paid = match turn.attempt() {
            1..=5 => Some(charge(turn.key(), cents).await.map_err(|error| HandlerError::failed(error.to_string()))?),
            _ => None,
        };
        turn.send_to::<Orders>(turn.key().to_owned(), Event::Charged(is_paid));
        Ok(())
    }
}

/// Returns whether the card was charged. After an error, that is not known.
async fn charge(_idempotency_key: &str, _cents: u32) -> std::io::Result<bool> {
    Ok(true) // your call
}

/// The route makes the event. If clients could post any, they would post `Charged`.
async fn pay(State(orders): State<Durable<Orders>>, Path(key): Path<String>) -> Result<Json<Order>, StatusCode> {
    // A repeat changes nothing here, so it needs no id.
    orders.ask(&key, Event::Pay, Duration::from_secs(20)).await.map(Json).map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    cluster_admin::init_logging()?;
    let (node, store) = cluster_durable::start().await?;
    let orders = Durable::new(node.cluster(), "orders", 32)?;
    let payments = Durable::new(node.cluster(), "payments", 8)?;
    let mut calls = Settings::default();
    calls.messages_at_once = 50;
    payments.serve(Payments, store.clone(), calls).await?;
    orders.serve(Orders, store, Settings::default()).await?;

    let routes =
        Router::new().route("/orders/{key}/pay", post(pay)).with_state(orders).fallback_service(node.admin().probes());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    let server = axum::serve(listener, routes).with_graceful_shutdown(node.stopping());
    Ok(node.run_with(server).await??)
}
