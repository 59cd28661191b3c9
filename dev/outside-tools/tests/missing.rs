//! Runs a test of this program again, with an `openssl` that only tells its version.

#![cfg(unix)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use outside_tools::openssl::Openssl;
use outside_tools::skip_without;

#[test]
fn makes_a_key() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.key("a", "ed25519");
    assert!(files.path("a.key").exists(), "no key was made");
}

/// Whether that test passes, and what it says.
fn run(version: &str, variables: &[(&str, &str)]) -> (bool, String) {
    let dir = tempfile::tempdir().unwrap();
    let openssl = dir.path().join("openssl");
    fs::write(&openssl, format!("#!/bin/sh\necho {version}\n")).unwrap();
    fs::set_permissions(&openssl, fs::Permissions::from_mode(0o700)).unwrap();
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.env_clear().env("PATH", format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap()));
    let done = test.args(["--exact", "makes_a_key"]).envs(variables.iter().copied()).output().unwrap();
    (done.status.success(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

#[test]
fn a_test_is_skipped_aloud_unless_its_tool_is_there_or_required() {
    let skipped = "skipped for lack of OpenSSL 3 or later: makes_a_key\n";
    for version in ["LibreSSL 3.3.6", "OpenSSL 1.1.1w"] {
        let (passed, said) = run(version, &[]);
        assert!(passed && said.contains(skipped), "{said}");
    }
    let list = tempfile::NamedTempFile::new().unwrap();
    assert!(run("LibreSSL 3.3.6", &[("CLUSTER_SKIPPED_TESTS", list.path().to_str().unwrap())]).0);
    assert_eq!(fs::read_to_string(&list).unwrap(), skipped);

    let (passed, said) = run("LibreSSL 3.3.6", &[("CLUSTER_REQUIRE_TOOLS", "1")]);
    assert!(!passed && said.contains("needs OpenSSL 3 or later: install it"), "{said}");
    let (passed, said) = run("OpenSSL 3.0.0", &[]);
    assert!(!passed && said.contains("no key was made"), "{said}");
}
