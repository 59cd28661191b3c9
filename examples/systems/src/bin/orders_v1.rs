//! The first version of a service whose message type changes. It talks to `orders_v2` in both directions.

#[path = "orders/node.rs"]
mod node;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Order {
    item: String,
    fax: Option<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), systems::Failure> {
    node::run("old", || Order { item: "nuts".into(), fax: Some("555".into()) }).await
}
