//! This version beside 0.9.0, forward and back. `cargo xtask suite roll` builds the released programs from the history.

mod agents;
mod commands;
mod journal;
mod keys;
mod lock;
mod refusal;
mod shards;
mod skipped;
mod streams;
mod traffic;

use std::path::{Path, PathBuf};

use cluster_testkit::internal::lan::Lan;

use crate::agent::{Agent, Site, checked, command_of, current, new_token};

fn agent_of(release: &str) -> PathBuf {
    let built = std::env::var_os("INTEGRATION_RELEASES").expect("run this through `cargo xtask suite roll`");
    Path::new(&built).join(release).join("cluster")
}

/// The agent of the release that this version runs beside. Its other programs are in the same directory.
fn previous() -> PathBuf {
    agent_of("0.9.0")
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn a_token_admits_the_other_version_and_so_does_a_certificate_issued_from_it() {
    let _loopback = Lan::new(0);
    let token = new_token();
    let with_token = |program: &Path, line: &str| {
        let mut command = command_of(program);
        command.args(line.split(' ')).env("CLUSTER_TOKEN", &token);
        command
    };
    for (one, other) in [(previous(), current()), (current(), previous())] {
        let mut seed = Agent::run("seed", with_token(&one, "agent --name seed --bind 127.0.0.1:0"));
        let joining = format!("agent --name holder --bind 127.0.0.1:0 --join {}", seed.bind);
        let mut holder = Agent::run("holder", with_token(&other, &joining));
        holder.until_event("joined", "seed");
        seed.until_event("joined", "holder");

        let site = Site { dir: tempfile::tempdir().expect("a temporary directory"), program: other };
        let issued = with_token(&one, "token issue --name certified").arg(site.pki()).output().expect("it runs");
        assert!(issued.status.success(), "{issued:?}");
        let mut certified = site.agent("certified", &["--join", &seed.bind]);
        certified.until_event("joined", "seed");
        seed.until_event("joined", "certified");
    }
    checked(3, "each version joins the other with the token, and with files from the other's `cluster token issue`");
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn a_random_history_with_voters_of_both_versions_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(previous()));
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn recovered_voters_roll_back_and_forward_again() {
    crate::voters::advice::roll_back_after_recovery(previous());
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn payouts_in_doubt_and_an_operators_changes_pass_between_the_versions() {
    let _loopback = Lan::new(0);
    crate::durable::payouts::check_beside(previous().parent().expect("a directory"));
    checked(3, "payouts that either version has left in doubt outlast a rollback, and are found and settled");
}
