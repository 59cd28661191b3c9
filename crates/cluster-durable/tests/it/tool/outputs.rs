//! Backups and exports into the streams that a shell has opened.

use std::process::Command;

use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tempfile::TempDir;

use super::{fill, sqlite};

/// Whether the line has succeeded, and its standard error.
fn shell(dir: &TempDir, line: &str) -> (bool, String) {
    let mut shell = Command::new("sh");
    shell.env("DATABASE_URL", sqlite(dir, "store")).env("TOOL", env!("CARGO_BIN_EXE_cluster-durable"));
    let output = shell.current_dir(dir).args(["-c", line]).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
async fn an_output_that_is_also_standard_error_is_whole() {
    let dir = tempfile::tempdir().unwrap();
    fill(&sqlite(&dir, "store"), "g").await;
    for line in [
        "backup - > file 2>&1",
        "backup - > file 2> file",
        "backup - 2>&1 | cat > file",
        "backup /dev/fd/3 3> file 2>&3",
        "export g --keep-open /dev/stdout > file 2>&1",
    ] {
        let (has_succeeded, said) = shell(&dir, &format!(r#""$TOOL" {line} && "$TOOL" verify file"#));
        assert!(has_succeeded, "{line}: {said}");
    }
    assert!(shell(&dir, r#""$TOOL" backup - > /dev/null 2>&1"#).0);
    assert!(shell(&dir, r#""$TOOL" backup - > file"#).1.contains("backed up g"));
}

#[tokio::test]
async fn a_warning_that_nobody_would_see_fails_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    fill(&sqlite(&dir, "store"), "g").await;
    fill(&sqlite(&dir, "other"), "h").await;
    shell(&dir, r#""$TOOL" export h --keep-open - --store sqlite:other | head -c 1000 | "$TOOL" import -"#);
    let (has_succeeded, said) = shell(&dir, r#""$TOOL" backup - > file 2>&1 || ! cat file >&2"#);
    assert!(!has_succeeded && said.contains("left out") && said.contains("standard error"), "{said}");
    assert!(shell(&dir, r#""$TOOL" backup - > /dev/null 2>&1"#).0, "no file is damaged by the warning");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_backup_that_cannot_warn_of_an_ambiguous_url_fails() {
    skip_without!(POSTGRES);
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::new().await.unwrap());
    let url = server.url();
    fill(&url, "g").await;
    server.sql("CREATE SCHEMA staging").await.unwrap();
    for command in [
        format!(r#"PGPORT=5433 "$TOOL" --store '{url}' backup -"#),
        format!(r#""$TOOL" --store '{url}&options=-csearch_path%3Dstaging,public' export g --keep-open -"#),
    ] {
        let (has_succeeded, said) = shell(&dir, &format!("{command} > file 2>&1 || ! cat file >&2"));
        assert!(!has_succeeded && said.contains("may not be meant for"), "{command}: {said}");
        let (has_succeeded, said) = shell(&dir, &format!(r#"{command} > file && "$TOOL" verify file"#));
        assert!(has_succeeded && said.contains("WARN"), "{command}: {said}");
    }
}

#[tokio::test]
async fn a_file_that_has_other_bytes_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    fill(&sqlite(&dir, "store"), "g").await;
    for line in ["backup - >> file", "backup - 1<> file", "export g --keep-open /dev/fd/3 3>> file"] {
        let (has_succeeded, said) = shell(&dir, &format!(r#"echo old > file; "$TOOL" {line}"#));
        assert!(!has_succeeded && said.contains("is not empty") && !said.contains("`>`"), "{line}: {said}");
        assert_eq!(std::fs::read(dir.path().join("file")).unwrap(), b"old\n");
    }
}

#[tokio::test]
async fn a_refusal_leaves_an_earlier_backup_whole_although_standard_error_leads_into_it() {
    let dir = tempfile::tempdir().unwrap();
    fill(&sqlite(&dir, "store"), "g").await;
    assert!(shell(&dir, r#""$TOOL" backup file"#).0);
    for line in [
        "backup - >> file 2>&1",
        "backup - 1<> file 2>&1",
        "backup file 2>> file",
        "backup - --store sqlite:missing >> file 2>&1",
        "export g --keep-open /dev/fd/3 3>> file 2>&3",
    ] {
        assert!(!shell(&dir, &format!(r#""$TOOL" {line}"#)).0, "{line}");
        let (is_whole, said) = shell(&dir, r#""$TOOL" verify file"#);
        assert!(is_whole, "{line}: {said}");
    }
}
