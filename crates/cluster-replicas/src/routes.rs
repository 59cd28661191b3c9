//! The routes below `/layers/replicas` of the admin interface.

use std::time::Duration;

use cluster_manager::layers::{LayerError, LayerRequest};
use serde_json::{Value, json};

use crate::replicas::Replicas;

pub(crate) async fn answer(replicas: &Replicas, request: LayerRequest) -> Result<Value, LayerError> {
    if request.route != "status" {
        return Err(LayerError::NotFound(format!("the layout has no route {:?}", request.route)));
    }
    let status = replicas.status(Duration::from_secs(2)).await;
    status.map(|status| json!(status)).map_err(|error| LayerError::Unavailable(error.to_string()))
}
