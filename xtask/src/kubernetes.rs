//! The suite `kubernetes`: starts a Kubernetes node in namespaces of its own, and runs the wallet's trials on it.

use std::path::Path;

use crate::build::{self, Built};
use crate::{Outcome, shell};

const ISOLATE: &str = "deploy/suite/kubernetes/isolate.sh";

pub(crate) fn run(root: &Path, args: &[String]) -> Outcome {
    // Without arguments, it only names what the machine lacks, which should not wait for the build.
    shell::run(root, "bash", &[ISOLATE])?;
    // As `Built::targets` does, but on the build of plain `cargo test`.
    let packages = build::plain_selection_of(
        &["cluster-agent", "cluster-durable", "outside-tools", "wallet", "wallet-service"].into(),
    );
    let mut cargo =
        vec!["build", "--profile=test", "--test=missing", "--bin=cluster", "--bin=wallet-service", "--bin=wallet"];
    // The scripts find it beside the agent.
    cargo.push("--bin=cluster-durable");
    cargo.extend(packages.iter().map(String::as_str));
    let built = Built::by(root, &cargo)?;
    let (agent, service, trials) =
        (built.program("cluster")?, built.program("wallet-service")?, built.program("wallet")?);
    // The script then removes the node even if only this process is ended.
    let mut command = vec!["--pdeathsig=TERM", "bash", ISOLATE, agent, service, trials, "kubernetes"];
    command.extend(args.iter().map(String::as_str));
    shell::run(root, "setpriv", &command)
}
