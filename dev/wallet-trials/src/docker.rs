//! The shipped images and Compose files on this machine's Docker Engine. `cargo xtask suite docker` builds the images.
//!
//! Each scenario has a Compose project of its own. Times are printed but not judged, so the machine may be busy.

mod agents;
mod container;
mod events;
mod project;
mod replicas;

use clap::ValueEnum;
use tokio::time::Instant;

use crate::Failure;
use crate::containers::require;
use project::{Project, docker};
use replicas::endure;

/// The images in `cluster-suite/` that the scenarios run.
const IMAGES: [&str; 5] = ["agent", "build", "postgres", "wallet", "wallet:next"];

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Scenario {
    /// The manual's commands for three wallets. One is then killed, and all are taken down and brought up again
    Example,
    /// From three replicas to five and to one, called at their published ports
    Scale,
    /// A new image by the manual's recipe, and by a plain `up`
    Update,
    /// A replica is killed
    Kill,
    /// A replica in another container's network is killed
    Pod,
    /// A replica is frozen until it has lost its shards
    Pause,
    /// A replica exhausts its memory limit
    Memory,
    /// A replica has a twentieth of a CPU
    Quota,
    /// A replica is disconnected from the network, and connected again
    Network,
    /// The database, which is reached over TLS, is restarted and killed
    Database,
    /// Measures how soon agents know of a killed container
    Agents,
    /// The same, for an agent that is dialled at a published port
    PublishedAgent,
}

/// A failure does not end the run, so that one run shows all failures.
pub(crate) async fn run(scenarios: &[Scenario]) -> Result<(), Failure> {
    check_engine().await?;
    let scenarios = if scenarios.is_empty() { Scenario::value_variants() } else { scenarios };
    let mut failed = Vec::new();
    for scenario in scenarios {
        let value = scenario.to_possible_value().ok_or("a scenario has no name")?;
        let name = value.get_name();
        let began = Instant::now();
        let project = Project::new(scenario.files())?;
        println!("\n--- {name}, in the project {}", project.name);
        match scenario.run(&project).await {
            Ok(()) => println!("{name} has passed in {:.0?}", began.elapsed()),
            Err(error) => {
                let logs = project.compose(&["logs", "--tail=40"]).await.unwrap_or_else(|error| error.to_string());
                println!("{logs}\n{name} has FAILED: {error}");
                failed.push(name.to_owned());
            }
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(format!(
        "scenarios have failed; repeat them with `cargo xtask suite docker -- --no-build {}`",
        failed.join(" ")
    )
    .into())
}

async fn check_engine() -> Result<(), Failure> {
    // The containers' addresses are dialled from here, where those of a remote engine would belong to other hosts.
    let endpoint = docker(&["context", "inspect", "--format={{.Endpoints.docker.Host}}"]).await?;
    require(endpoint.starts_with("unix://"), format!("this needs a local Docker Engine, not {endpoint}"))?;
    // Compose would pull a missing image from whoever has that name at Docker Hub.
    for image in IMAGES {
        let found = docker(&["image", "inspect", &format!("cluster-suite/{image}")]).await;
        found.map_err(|error| format!("this needs the images that `cargo xtask suite docker` builds: {error}"))?;
    }
    Ok(())
}

impl Scenario {
    /// Its Compose files in `deploy`. Later ones amend the first.
    const fn files(self) -> &'static [&'static str] {
        match self {
            Self::Example => &["compose/wallet", "suite/stand-ins", "suite/isolated", "suite/published"],
            Self::Scale => &["compose/compose", "suite/isolated", "suite/published"],
            Self::Pod => &["compose/compose", "suite/isolated", "suite/pod"],
            Self::Database => &["compose/compose", "suite/isolated", "suite/tls"],
            Self::Update | Self::Kill | Self::Pause | Self::Memory | Self::Quota | Self::Network => {
                &["compose/compose", "suite/isolated"]
            }
            Self::Agents => &["suite/agents", "suite/isolated"],
            Self::PublishedAgent => &["suite/agents", "suite/isolated", "suite/published"],
        }
    }

    async fn run(self, project: &Project) -> Result<(), Failure> {
        if self.files().contains(&"compose/compose") {
            project.init().await?;
        }
        match self {
            Self::Example => events::example(project).await,
            Self::Scale => endure(project, 3, events::scale).await,
            Self::Update => endure(project, 3, events::update).await,
            Self::Kill => endure(project, 3, async |replicas| events::kill(replicas, "service").await).await,
            Self::Pod => endure(project, 4, async |replicas| events::kill(replicas, "in-pod").await).await,
            Self::Pause => endure(project, 3, events::pause).await,
            Self::Memory => endure(project, 3, events::memory).await,
            Self::Quota => endure(project, 3, events::quota).await,
            Self::Network => endure(project, 3, events::network).await,
            Self::Database => endure(project, 3, events::database).await,
            Self::Agents => agents::on_one_network(project).await,
            Self::PublishedAgent => agents::at_a_published_port(project).await,
        }
    }
}
