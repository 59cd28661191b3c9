//! What one expects of a Unix tool: it says where it acts, only reads where it reads, and is careful with files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use super::rig::{Kind, Paused, Stores, fail, succeed};
use super::{command, fill, run, sqlite};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/stored/0.5.0");

fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Whether it has succeeded, and its standard error.
fn outcome(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn each_command_names_its_store_and_changes_nothing_if_psql_could_reach_another() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let url = stores.server.url();
    succeed(&url, &["restore", &stores.backup]).await;
    stores.server.sql("CREATE SCHEMA staging").await.unwrap();
    let before = succeed(&url, &["groups"]).await;
    let other = stores.filled(Kind::Sqlite).await;
    let name = format!("{}, port 5432, database \"postgres\", schema \"public\"", stores.server.host().display());
    let harmless = ("PGAPPNAME", "shell");
    for (url, (variable, value), warning) in [
        (url.clone(), ("PGPORT", "5433"), "PGPORT"),
        (url.clone(), ("PGOPTIONS", "-csearch_path=staging"), "PGOPTIONS"),
        (format!("{url}&options=-csearch_path%3Dstaging,public"), harmless, "the search_path begins with"),
    ] {
        let (has_listed, said) = outcome(command(&url, &["groups"]).env(variable, value));
        assert!(has_listed && said.contains(&name) && said.contains(warning), "{said}");
        for args in [
            &["remove", "texts", "--yes"][..],
            &["restore", "--replace", &stores.backup],
            &["move", "--shards=texts=2"],
            &["move", "--store", &other, "--to", &url],
        ] {
            let (has_acted, said) = outcome(command(&url, args).env(variable, value));
            assert!(!has_acted && said.contains("could mean another store") && said.contains(warning), "{said}");
            assert!(said.contains("unset the variable"), "{said}");
        }
    }
    assert_eq!(succeed(&url, &["groups"]).await, before);
    for (group, option) in [("texts", "port=5432"), ("copies", "uselibpqcompat=true")] {
        let mut remove = command(&format!("{url}&{option}"), &["remove", group, "--yes"]);
        let (has_removed, said) = outcome(remove.envs([("PGPORT", "5432"), harmless]));
        assert!(has_removed && said.contains(&name), "{said}");
    }
}

#[tokio::test]
async fn reading_changes_neither_another_programs_file_nor_a_store_of_0_5_0() {
    let dir = tempfile::tempdir().unwrap();
    rusqlite::Connection::open(dir.path().join("foreign")).unwrap().execute_batch("CREATE TABLE t (a)").unwrap();
    fs::write(dir.path().join("empty"), "").unwrap();
    fs::write(dir.path().join("old"), fs::read(format!("{STORED}/wallet.db")).unwrap()).unwrap();
    let before = files_in(dir.path());
    for args in [&["groups"][..], &["backup", "-"], &["remove", "g", "--yes"], &["move", "--shards=g=2"]] {
        for name in ["foreign", "empty"] {
            fail(&sqlite(&dir, name), args, "no node has used").await;
        }
        for name in ["missing", "missing?mode=rwc"] {
            fail(&sqlite(&dir, name), args, "does not exist").await;
        }
    }
    read_wallet_of_0_5_0(&sqlite(&dir, "old")).await;
    assert!(files_in(dir.path()) == before);
}

#[tokio::test]
async fn a_user_who_may_only_read_backs_up_the_postgres_of_0_5_0() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(&fs::read_to_string(format!("{STORED}/wallet.sql")).unwrap()).await.unwrap();
    server.sql("CREATE USER reader; GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader").await.unwrap();
    read_wallet_of_0_5_0(&server.url().replace("//postgres@", "//reader@")).await;
}

async fn read_wallet_of_0_5_0(url: &str) {
    let listed = succeed(url, &["groups"]).await;
    assert!(listed.starts_with("accounts: 32 shards, 1 states") && listed.contains("2 messages"), "{listed}");
    fail(url, &["remove", "accounts"], "add --yes").await;
    let backup = run(url, &["backup", "-"], &[]).await.unwrap();
    assert_eq!(run("no store", &["verify", "-"], &backup).await.unwrap(), listed.as_bytes());
}

#[tokio::test]
async fn files_are_private_and_whole_or_absent_and_pipes_work() {
    let dir = tempfile::tempdir().unwrap();
    let url = sqlite(&dir, "store");
    fill(&url, "g").await;
    let outputs = tempfile::tempdir().unwrap();
    let shell = |line: &str| {
        let mut shell = Command::new("sh");
        shell.env("DATABASE_URL", &url).env("TOOL", env!("CARGO_BIN_EXE_cluster-durable")).current_dir(&outputs);
        outcome(shell.args(["-c", &format!("umask 022; {line}")]))
    };
    for verb in ["backup", "export g --keep-open"] {
        // The kernel ends the program at this length, unless it ignores the signal and gets an error.
        let limited = format!("ulimit -c 0; ulimit -f 200; \"$TOOL\" {verb} file");
        assert!(shell(&format!("trap '' XFSZ; {limited}")).1.contains("cannot be written"));
        assert!(!shell(&limited).0 && !outputs.path().join("file").exists());
        assert!(!cfg!(target_os = "linux") || files_in(outputs.path()).is_empty());
    }
    for line in [
        r#""$TOOL" export g --keep-open /dev/stdout | "$TOOL" import /dev/stdin --store sqlite:imported"#,
        r#""$TOOL" backup /dev/fd/3 3> redirected && "$TOOL" verify redirected"#,
        r#"mkfifo fifo; "$TOOL" backup fifo & "$TOOL" verify fifo && wait $!"#,
        r#""$TOOL" backup file && "$TOOL" restore file --store sqlite:restored"#,
        r#"! "$TOOL" backup file && env -u DATABASE_URL "$TOOL" verify file"#,
        r#""$TOOL" move --to sqlite:moved"#,
    ] {
        let (has_succeeded, said) = shell(line);
        assert!(has_succeeded, "{line}: {said}");
    }
    for name in ["file", "imported", "restored", "moved"] {
        assert_eq!(outputs.path().join(name).metadata().unwrap().permissions().mode() & 0o777, 0o600, "{name}");
    }
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    assert!(outcome(command(&url, &["groups"]).stderr(writer.try_clone().unwrap()).stdout(writer)).0);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_closed_name_is_left_out_with_a_warning_unless_its_move_is_under_way() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let live = stores.unused(Kind::Sqlite);
    fill(&live, "live").await;
    let backup = ["backup", "-"];
    let reshard = ["move", "--shards=live=2"];
    let warns = |args: &[&str]| {
        let (has_succeeded, said) = outcome(&mut command(&live, args));
        assert!(has_succeeded && said.contains("left out: the group \"texts\" is closed"), "{said}");
    };
    Paused::after(2, &source, &["move", "--to", &live]).await.unwrap().kill().await;
    fail(&live, &backup, "being moved to this store").await;
    succeed(&source, &["undo-move", "--to", &live]).await;
    warns(&backup);
    warns(&reshard);

    let export = run(&source, &["export", "--keep-open", "texts", "-"], &[]).await.unwrap();
    run(&live, &["import", "-"], &export[..export.len() - 1]).await.unwrap_err();
    warns(&backup);
    fail(&live, &reshard, "being restored or imported").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_program_that_is_older_than_its_store_says_so_before_it_copies() {
    skip_without!(POSTGRES);
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::new().await.unwrap());
    let urls = [sqlite(&dir, "store"), server.url()];
    for url in &urls {
        cluster_durable::store::connect(url).await.unwrap().open("g", 1, 1).await.unwrap();
        assert!(!outcome(&mut command(url, &["backup", "-"])).1.contains("newer"));
    }
    let later = "INSERT INTO durable_migrations VALUES (99)";
    rusqlite::Connection::open(dir.path().join("store")).unwrap().execute_batch(later).unwrap();
    server.sql(later).await.unwrap();
    for url in &urls {
        for args in [&["backup", "-"][..], &["export", "--keep-open", "g", "-"], &["move", "--shards=g=2"]] {
            let (has_succeeded, said) = outcome(&mut command(url, args));
            let warning = said.lines().nth(1).unwrap();
            assert!(
                has_succeeded && warning.contains("is newer than this program") && warning.contains("99"),
                "{said}"
            );
        }
    }
}

#[tokio::test]
async fn a_url_in_the_wrong_place_is_shown_without_its_password() {
    let dir = tempfile::tempdir().unwrap();
    let store = sqlite(&dir, "store");
    cluster_durable::store::connect(&store).await.unwrap().open("g", 1, 1).await.unwrap();
    let long = format!("postgres://app:secret{}@localhost/shop", "0".repeat(200));
    for url in [
        "postgres://app:secret@localhost/shop",
        "postgresql://app:a@\"secret@localhost/shop?connect_timeout=5",
        "postgres://app@localhost/shop?password=secret&connect_timeout=5",
        "host=/none password = 'a secret' port=5",
        &long,
    ] {
        for before in
            [&[][..], &["move"], &["undo-move"], &["move", "--shards"], &["backup"], &["restore"], &["remove"]]
        {
            let (has_succeeded, said) = outcome(command(&store, before).arg(url).current_dir(&dir));
            assert!(!has_succeeded && said.contains("***") && !said.contains("secret"), "{said}");
        }
    }
    assert_eq!(command(&store, &["move", &long]).output().unwrap().status.code(), Some(2));
}

#[tokio::test]
async fn a_password_is_refused_in_an_argument_and_taken_from_a_variable() {
    let dir = tempfile::tempdir().unwrap();
    let store = sqlite(&dir, "store");
    cluster_durable::store::connect(&store).await.unwrap().open("g", 1, 1).await.unwrap();
    // No server has a socket there, so an accepted URL fails later, with the code 1.
    let host = dir.path().display();
    let code_and_words = |command: &mut Command| {
        let output = command.output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(!said.contains("secret"), "{said}");
        (output.status.code().unwrap(), said)
    };
    let flags = [["groups", "--store"], ["move", "--to"], ["undo-move", "--to"], ["prune", "--to"]];
    for url in [
        format!("postgres://app:secret@/shop?host={host}"),
        format!("'postgresql://app@/shop?host={host}&%70assword=secret'"),
        format!("postgres://app@/shop?host={host}&sslpassword=secret"),
        format!("host={host} password = 'a secret'"),
    ] {
        for args in flags {
            let (code, said) = code_and_words(command(&store, &args).arg(&url));
            assert!(code == 2 && said.contains(&format!("`{} env:NAME`", args[1])), "{said}");
        }
        assert_eq!(code_and_words(&mut command(&url, &["--store", &url, "groups"])).0, 2);
        assert_eq!(code_and_words(&mut command(&store, &["groups", &format!("--store=env:{url}")])).0, 2);
        assert_eq!(code_and_words(&mut command(&url, &["groups"])).0, 1);
        assert_eq!(code_and_words(command(&store, &["groups", "--store=env:URL"]).env("URL", &url)).0, 1);
    }
    let without_password = format!("postgres://app@/shop?host={host}&password_file={host}/none&application_name=a:b@c");
    assert_eq!(code_and_words(&mut command(&store, &["groups", "--store", &without_password])).0, 1);

    let target = sqlite(&dir, "password=a:b@c");
    assert_eq!(code_and_words(command(&store, &["move", "--to", "env:NEW_URL"]).env("NEW_URL", "")).0, 2);
    assert_eq!(code_and_words(command(&store, &["move", "--to", "env:NEW_URL"]).env("NEW_URL", &target)).0, 0);
    assert!(succeed(&store, &["groups", "--store", &target]).await.starts_with("g: 1 shards"));
}
