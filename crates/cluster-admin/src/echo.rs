//! The request with which one agent tests whether another one answers.

use cluster_manager::{Channel, TypedRequest};
use serde::{Deserialize, Serialize};

/// Is sent back unchanged: `cluster request`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Echo(pub(crate) String);

impl TypedRequest for Echo {
    const CHANNEL: Channel = Channel(2);
    type Reply = String;
}
