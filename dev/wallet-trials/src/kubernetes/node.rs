//! The node that `deploy/suite/kubernetes/node.sh` has started, and in whose namespaces this program runs.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use outside_tools::free_port;
use outside_tools::postgres::{Postgres, USER};

use crate::Failure;

/// Only the node's own mounts have this file, so no command can reach another cluster.
const KUBECONFIG: &str = "/run/node/kubeconfig";

/// The variables of the commands that enter the node.
const ENVIRONMENT: &str = "/run/node/environment";

/// Here `addresses.sh` looks for the address of a namespace's next pod.
const CHOSEN_ADDRESSES: &str = "/run/node/addresses";

/// The CNI plugin `host-local` has a file here for each address in use.
const TAKEN_ADDRESSES: &str = "/var/lib/cni/networks/pods";

pub(super) struct Node {
    address: IpAddr,
}

impl Node {
    pub(super) fn find() -> Result<Self, Failure> {
        let address = std::env::var("NODE_ADDRESS").ok().filter(|_| Path::new(KUBECONFIG).exists());
        let address = address.ok_or("this needs a node of its own: run `cargo xtask suite kubernetes`")?;
        Ok(Self { address: address.parse()? })
    }

    /// Starts an empty database that pods can reach, and returns it with its URL.
    pub(super) async fn start_database(&self) -> Result<(Postgres, String), Failure> {
        let mut database = Postgres::new().await?;
        database.write("data/pg_hba.conf", "local all all trust\nhost all all samenet trust\n")?;
        database.options.push(format!("--listen_addresses={}", self.address));
        database.port = free_port()?;
        database.restart().await?;
        let url = format!("postgres://{USER}@{}:{}/{USER}?sslmode=disable", self.address, database.port);
        Ok((database, url))
    }

    pub(super) async fn keep(&self) -> Result<(), Failure> {
        let (_database, url) = self.start_database().await?;
        writeln!(OpenOptions::new().append(true).open(ENVIRONMENT)?, "export DATABASE_URL='{url}'")?;
        println!(
            "such a command has `kubectl`, the manual's programs and images, and an empty database in DATABASE_URL"
        );
        println!("Ctrl-C or SIGTERM removes all of it");
        std::future::pending().await
    }
}

/// A command whose `kubectl` leads to this node.
pub(super) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("KUBECONFIG", KUBECONFIG);
    command
}

/// Chooses the address of the namespace's next pod, which must be free.
pub(super) fn give_next(namespace: &str, address: IpAddr) -> Result<(), Failure> {
    Ok(fs::write(Path::new(CHOSEN_ADDRESSES).join(namespace), address.to_string())?)
}

/// Whether no pod has this address. A pod that was deleted by force keeps it for a moment.
pub(super) fn is_free(address: IpAddr) -> bool {
    !Path::new(TAKEN_ADDRESSES).join(address.to_string()).exists()
}
