//! The counters as an operator runs them: configured by the agent's variables, and reached by its commands.

use cluster_admin::Node;
use cluster_shards::Shards;
use counter::Counters;

use super::member::{Failure, GROUP};
use super::remote::{self, HOST, Remote};

pub(super) async fn counters(shards: u32) -> Result<(), Failure> {
    cluster_admin::init_logging()?;
    let node = Node::from_env().await?;
    let store = Remote::new(node.cluster())?;
    Shards::new(node.cluster(), GROUP, shards)?.serve(Counters(store), 1)?;
    Ok(node.run().await?)
}

pub(super) async fn database() -> Result<(), Failure> {
    cluster_admin::init_logging()?;
    let node = Node::from_env().await?;
    if node.cluster().node().as_str() != HOST {
        return Err(format!("the servers find their database by its name: set CLUSTER_NAME={HOST}").into());
    }
    remote::host(node.cluster())?;
    Ok(node.run().await?)
}
