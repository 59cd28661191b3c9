//! The second version of the service in `orders_v1`: its type has lost one field and gained two.

#[path = "orders/node.rs"]
mod node;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Order {
    #[serde(default)]
    express: bool,
    item: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), systems::Failure> {
    node::run("new", || Order { express: true, item: "bolts".into(), note: Some("fragile".into()) }).await
}
