//! Commands that only read, on stores to which they may not write.

use std::fs::{self, Permissions};
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use cluster_durable::store;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tempfile::TempDir;

use super::rig::{fail, on_own_disk, succeed};
use super::{contents, fill, run, sqlite};

const NOBODY: u32 = 65_534;

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_read_only_primary_is_read_but_not_changed_and_a_standby_is_refused() {
    skip_without!(POSTGRES);
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::new().await.unwrap());
    let (url, restored) = (server.url(), sqlite(&dir, "restored"));
    fill(&url, "g").await;
    let meant = contents(&url, "g").await;
    server.sql("ALTER DATABASE postgres SET default_transaction_read_only = on").await.unwrap();
    run(&restored, &["restore", "-"], &run(&url, &["backup", "-"], &[]).await.unwrap()).await.unwrap();
    assert!(contents(&restored, "g").await == meant);
    run(&url, &["export", "--keep-open", "g", "-"], &[]).await.unwrap();
    assert_eq!(succeed(&url, &["groups"]).await, succeed(&restored, &["groups"]).await);
    fail(&url, &["remove", "g"], "add --yes").await;
    fail(&url, &["remove", "g", "--yes"], "does not allow writes").await;
    fail(&server.add_standby().await.unwrap().url(), &["backup", "-"], "name the primary").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn of_several_hosts_a_read_only_primary_is_read_only_if_all_others_are_standbys() {
    skip_without!(POSTGRES);
    let primary = Postgres::new().await.unwrap();
    fill(&primary.url(), "g").await;
    let meant = succeed(&primary.url(), &["groups"]).await;
    primary.sql("ALTER DATABASE postgres SET default_transaction_read_only = on").await.unwrap();
    let mut other = primary.add_standby().await.unwrap();
    let urls =
        [(&primary, &other), (&other, &primary)].map(|(a, b)| format!("{}&host={}", a.url(), b.host().display()));
    for url in &urls {
        assert_eq!(succeed(url, &["groups"]).await, meant);
        fail(url, &["remove", "g", "--yes"], "does not allow writes").await;
    }
    let check_refusal = async || {
        for url in &urls {
            fail(url, &["backup", "-"], "several could be the primary").await;
        }
    };
    other.promote().await.unwrap();
    check_refusal().await;
    other.crash();
    check_refusal().await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_store_on_a_read_only_mount_is_backed_up() {
    skip_without!(UNSHARE);
    let dir = tempfile::tempdir().unwrap();
    fill(&sqlite(&dir, "store"), "g").await;
    let script = r#"cp store 'disk/a #%41'; mount -o remount,ro disk; "$TOOL" backup backup; "$TOOL" groups --store 'sqlite:disk/a #%41'"#;
    let (has_succeeded, said) = on_own_disk(&dir, 8 << 20, script);
    assert!(has_succeeded, "{said}");
    succeed(&sqlite(&dir, "restored"), &["restore", &format!("{}/backup", dir.path().display())]).await;
    assert!(contents(&sqlite(&dir, "restored"), "g").await == contents(&sqlite(&dir, "store"), "g").await);
}

/// A stopped store in a directory to which all may write, and a user who does not own it. Only root can become another
/// user, so any other makes the file read-only instead.
struct Visitor {
    dir: TempDir,
    programs: TempDir,
    is_root: bool,
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

impl Visitor {
    async fn new() -> Self {
        let [dir, programs] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fill(&sqlite(&dir, "store"), "g").await;
        // Another user may be unable to reach the build's directory.
        assert!(
            Command::new("cp")
                .arg(env!("CARGO_BIN_EXE_cluster-durable"))
                .arg(programs.path())
                .status()
                .unwrap()
                .success()
        );
        set_mode(dir.path(), 0o777);
        set_mode(programs.path(), 0o755);
        Self { is_root: dir.path().metadata().unwrap().uid() == 0, dir, programs }
    }

    fn command(&self, mode: u32, args: &[&str]) -> Command {
        set_mode(&self.dir.path().join("store"), if self.is_root { mode } else { 0o444 });
        let mut command = Command::new(self.programs.path().join("cluster-durable"));
        command.env("DATABASE_URL", "sqlite:store").current_dir(&self.dir).args(args);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Checks that the command leaves no file, and fails only if there are words with which it should.
    fn check(&self, mode: u32, args: &[&str], words: Option<&str>) {
        let files = || fs::read_dir(&self.dir).unwrap().count();
        let before = files();
        let output = self.command(mode, args).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(files(), before, "{args:?}: {said}");
        assert!(output.status.success() == words.is_none() && said.contains(words.unwrap_or("")), "{args:?}: {said}");
    }
}

#[tokio::test]
async fn another_user_leaves_nothing_beside_a_store() {
    let visitor = Visitor::new().await;
    for args in [&["backup", "-"][..], &["export", "--keep-open", "g", "-"], &["groups"]] {
        visitor.check(0o644, args, None);
    }
    visitor.check(0o644, &["remove", "g", "--yes"], Some("read-only for this user"));
    fs::write(visitor.dir.path().join("store-wal"), "").unwrap();
    visitor.check(0o644, &["backup", "-"], Some("would create a -shm file"));
}

#[tokio::test]
async fn a_service_that_starts_during_another_users_backup_can_write_and_the_backup_is_repeated() {
    let visitor = Visitor::new().await;
    // A pipe holds less than the first page, so the backup stands there.
    let mut backup = visitor.command(0o666, &["backup", "-"]).spawn().unwrap();
    let mut streamed = vec![0; 10_000];
    backup.stdout.as_mut().unwrap().read_exact(&mut streamed).unwrap();
    assert_eq!(fs::read_dir(&visitor.dir).unwrap().count(), 1);
    set_mode(&visitor.dir.path().join("store"), 0o644);
    let service = store::connect(&sqlite(&visitor.dir, "store")).await.unwrap();
    service.open("new", 1, 1).await.unwrap();
    let output = backup.wait_with_output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("run this again"));
    // A pipe hides the exit code, so what has been streamed must not pass for a backup.
    streamed.extend(output.stdout);
    assert!(run("", &["verify", "-"], &streamed).await.unwrap_err().contains("cut short"));
    visitor.check(0o644, &["backup", "-"], None);
}
