//! The commands tell when a certificate or its authority expires.

use std::path::Path;
use std::process::Output;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_manager::Pki;

use crate::agent::{Site, cluster, cluster_command, new_token, text};

const DAY_S: u64 = 86_400;

fn run(dir: &Path, args: &str) -> Output {
    let mut command = cluster_command();
    command.args(args.split(' ')).env("CLUSTER_TOKEN", new_token()).current_dir(dir).output().expect("it runs")
}

#[test]
fn each_issued_certificate_prints_its_expiry() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    assert!(run(dir.path(), "pki csr own --name c --cluster prod").status.success());
    for (args, days) in [
        ("pki init keys --cluster prod", 3_650),
        ("pki issue keys --name a", 365),
        ("pki issue keys --client b --for 3days", 3),
        ("pki issue keys --client b", 3),
        ("pki sign keys own/c.csr --for 9days", 9),
        ("token issue issued --client d", 365),
    ] {
        let done = run(dir.path(), args);
        let said = text(&done.stdout);
        let date = said.split_once("(valid until ").and_then(|(_, rest)| rest.split_once(')')).expect(&said).0;
        let left = humantime::parse_rfc3339(date).expect(date).duration_since(SystemTime::now()).expect("to come");
        assert!(left.abs_diff(Duration::from_secs(days * DAY_S)).as_secs() < DAY_S / 2, "{args}: {said}");
        assert_eq!(text(&done.stderr), "", "{args}");
    }
}

#[test]
fn an_authority_that_expires_is_warned_of_wherever_it_is_used_and_nodes_go_on() {
    // An authority lasts ten years.
    for (age_days, words, code_of_show) in [(3_640, "expires on", 0), (3_660, "expired on", 1)] {
        let site = Site::new("prod");
        let made = UNIX_EPOCH.elapsed().expect("after 1970").as_secs() - age_days * DAY_S;
        std::fs::remove_dir_all(site.pki()).expect("removed");
        Pki::new(site.pki()).init("prod".parse().expect("a name"), made).expect("an authority");
        let warning = format!("the authority CN=prod cluster authority {words}");

        std::fs::write(site.dir.path().join("a.toml"), "pki = 'pki'").expect("written");
        assert!(run(site.dir.path(), "pki csr own --name c --cluster prod").status.success());
        for (args, code) in [
            ("pki issue pki --name n1", 0),
            ("pki sign pki own/c.csr", 0),
            ("config check a.toml", 0),
            ("pki show pki", code_of_show),
            ("pki show pki/ca.crt", code_of_show),
        ] {
            let done = run(site.dir.path(), args);
            let said = text(&done.stdout) + &text(&done.stderr);
            assert!(said.contains(&warning) && !said.contains("cannot be used"), "{args}: {said}");
            assert_eq!(done.status.code(), Some(code), "{args}: {said}");
        }

        let agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
        agents[0].until_error(&warning);
        let admin = agents[0].admin.as_deref().expect("an address");
        let doctor = cluster(&["doctor", "--admin", admin]);
        assert!(doctor.status.success() && text(&doctor.stdout).contains(&warning), "{doctor:?}");
        let health = cluster(&["health", "--admin", admin]);
        let said = text(&health.stdout);
        assert!(health.status.success() && said.contains(&warning) && said.contains("[authority_expiring]"), "{said}");
    }
}
