//! This version refuses 0.8.0, and both sides say that 0.9.0 is the way up.

use std::path::Path;

use cluster_testkit::internal::lan::Lan;

use super::agent_of;
use crate::agent::{Site, checked, command_of, current, has, text};

const WAY_UP: &str = "must be upgraded to 0.9.0 first";

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn an_agent_of_0_8_0_is_refused_whichever_side_dials() {
    let _loopback = Lan::new(0);
    let old = agent_of("0.8.0");
    for (dials, listens) in [(&current(), &old), (&old, &current())] {
        let mut site = Site::of(listens, "prod");
        let mut seed = site.agent("seed", &[]);
        site.program.clone_from(dials);
        let mut caller = site.agent("caller", &["--join", &seed.bind]);
        let failed = caller.until("join_failed", |line| line["event"] == "join_failed");
        has(failed["reason"].to_string(), WAY_UP).unwrap();
        if *dials == current() {
            assert_eq!(failed["failure"], "version", "{failed}");
        }
        seed.until_error(WAY_UP);
        assert!(!seed.has_said("joined") && !caller.has_said("joined"));
    }
    checked(2, "an agent of 0.8.0 and this one do not join, and both name 0.9.0, whichever of them dials");
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn a_client_of_0_8_0_is_refused_and_so_is_its_server() {
    let _loopback = Lan::new(0);
    let old = agent_of("0.8.0");
    for (client, server) in [(&current(), &old), (&old, &current())] {
        let site = Site::of(server, "prod");
        let run = |program: &Path, line: &str| {
            command_of(program).args(line.split(' ')).current_dir(site.dir.path()).output().expect("it runs")
        };
        assert!(run(server, "pki issue pki --client ops").status.success());
        let agent = site.agent("n1", &[]);
        let asked = run(client, &format!("members --remote {} --pki pki --as ops", agent.bind));
        assert_eq!(asked.status.code(), Some(1), "{asked:?}");
        has(text(&asked.stderr), WAY_UP).unwrap();
        agent.until_error(WAY_UP);
    }
    checked(1, "`cluster --remote` fails between 0.8.0 and this version, and both sides name 0.9.0");
}
