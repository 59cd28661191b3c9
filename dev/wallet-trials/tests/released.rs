//! What released wallets have stored still opens, and the processes of 0.9.0 work beside this version's.
//!
//! The wallet of 0.5.0 deposited 500 under the id `first`, held 200 and then 100, and was killed. In the files, the tokens and the
//! time of the first timer were then set to 1, and that of the second to the year 5138, so that the tests do not depend on the date.

use std::time::Duration;

use cluster_durable::{Durable, Settings, store};
use cluster_manager::{Cluster, Roster};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use wallet::{Command, GROUP, Outcome, SHARDS, Wallet};

type Checked = Result<(), Box<dyn std::error::Error>>;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn has_its_state_its_id_and_its_timer(url: &str) -> Checked {
    let store = store::connect(url).await?;
    store::check_conformance(&*store).await?;
    let cluster = Cluster::local("a", &Cluster::local_authority("test")?).start().await?;
    cluster.set_roster(Roster::new(["a"])?)?;
    let accounts = Durable::new(&cluster, GROUP, SHARDS)?;
    accounts.serve(Wallet, store, Settings::default()).await?;

    let repeated = accounts.ask_with_id("savings", Some("first"), Command::Deposit { amount: 500 }, TIMEOUT).await?;
    assert_eq!(repeated, Outcome::Done { balance: 500 });
    let mut account = accounts.read("savings", None, TIMEOUT).await?;
    if account.state.holds.contains_key(&1) {
        account = accounts.read("savings", Some(account.revision), TIMEOUT).await?;
    }
    assert_eq!(account.state.balance, 400);
    assert_eq!(Vec::from_iter(account.state.holds.into_keys()), [2]);
    Ok(())
}

#[tokio::test]
async fn a_sqlite_file_of_0_5_0_opens() -> Checked {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("wallet.db");
    std::fs::write(&path, include_bytes!("../../stored/0.5.0/wallet.db"))?;
    has_its_state_its_id_and_its_timer(&format!("sqlite:{}", path.display())).await
}

#[tokio::test]
async fn a_postgres_database_of_0_5_0_opens() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(include_str!("../../stored/0.5.0/wallet.sql")).await.unwrap();
    has_its_state_its_id_and_its_timer(&server.url()).await.unwrap();
}

/// The files that the wallet and `cluster-durable` have written, from 0.7.0 on.
mod stored {
    pub(crate) mod accounts;
    pub(crate) mod files;
    mod marks;
    mod moves;
    mod replicas;
}

/// This version beside the released programs.
mod roll {
    mod held;
    mod marks;
    mod moves;
    mod refusal;
    mod wallets;

    use std::path::{Path, PathBuf};

    use super::Postgres;

    fn wallet_of(release: &str) -> PathBuf {
        let releases = std::env::var_os("INTEGRATION_RELEASES").expect("run this through `cargo xtask suite roll`");
        Path::new(&releases).join(release).join("wallet")
    }

    async fn roll(flags: &[&str], url: Option<String>) {
        let store = if url.is_some() { "PostgreSQL" } else { "SQLite" };
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_wallet"));
        command.arg("roll").arg(wallet_of("0.9.0")).args(url).args(flags);
        let output = command.output().await.unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let audit = text.lines().find(|line| line.starts_with("audit passed"));
        assert!(output.status.success() && audit.is_some(), "{text}");
        #[expect(clippy::print_stdout, reason = "for the table of `cargo xtask suite roll`")]
        {
            println!("{text}\nchecked: 4 | on {store}, 6 stops and 2 kills; {}", audit.unwrap());
        }
    }

    #[tokio::test]
    #[ignore = "needs the released programs: cargo xtask suite roll"]
    async fn wallets_of_0_9_0_with_voters_roll_forward_and_back_on_postgres() {
        let server = Postgres::new().await.unwrap();
        roll(&[], Some(server.url())).await;
    }

    #[tokio::test]
    #[ignore = "needs the released programs: cargo xtask suite roll"]
    async fn replicas_of_0_9_0_roll_forward_and_back_on_sqlite() {
        roll(&["--replicas"], None).await;
    }

    #[tokio::test]
    #[ignore = "needs the released programs: cargo xtask suite roll"]
    async fn replicas_of_0_9_0_roll_forward_and_back_on_postgres() {
        let server = Postgres::new().await.unwrap();
        roll(&["--replicas"], Some(server.url())).await;
    }
}
