//! The demo's events behind a Pgpool-II that sends all reads to a standby, which is half a second behind.

use std::process::Stdio;

use outside_tools::free_port;
use outside_tools::postgres::{Postgres, USER};

use crate::fleet::SMALL_CACHE;
use crate::{Failure, demo, until};

pub(crate) async fn run() -> Result<(), Failure> {
    let primary = Postgres::new().await?;
    let standby = primary.add_standby().await?;
    standby.set("recovery_min_apply_delay", "500ms").await?;
    let (dir, port) = (primary.host().display(), free_port()?);
    let settings = format!(
        "backend_clustering_mode = 'streaming_replication'
        listen_addresses = '127.0.0.1'
        port = {port}
        pcp_listen_addresses = ''
        socket_dir = '{dir}'
        pcp_socket_dir = '{dir}'
        pid_file_name = '{dir}/pgpool.pid'
        logdir = '{dir}'
        backend_hostname0 = '{dir}'
        backend_port0 = 5432
        backend_weight0 = 0
        backend_hostname1 = '{}'
        backend_port1 = 5432
        backend_weight1 = 1
        sr_check_user = '{USER}'
        pool_passwd = ''
        load_balance_mode = on
        statement_level_load_balance = on
        write_function_list = 'nextval,setval'
        ",
        standby.host().display()
    );
    primary.write("pgpool.conf", settings)?;
    primary.write("pcp.conf", "")?;
    let mut pgpool = primary.other_program("/bin/sh");
    // It has children, so it must be told to stop. That happens when this process ends.
    pgpool.args(["-c", "pgpool -n -f pgpool.conf -F pcp.conf 2>pgpool.log & read -r _; kill -INT $!; wait"]);
    let mut pgpool = pgpool.stdin(Stdio::piped()).spawn()?;

    let url = format!("postgres://{USER}@127.0.0.1:{port}/{USER}");
    let reads_from_standby = async || {
        let answer = primary.program("psql").args(["-XAtc", "SELECT pg_is_in_recovery()", &url]).output().await?;
        let log = || std::fs::read_to_string(primary.host().join("pgpool.log")).unwrap_or_default();
        if answer.stdout == b"t\n" {
            Ok(())
        } else {
            Err(format!("Pgpool-II sends no read to the standby:\n{}", log()).into())
        }
    };
    until(reads_from_standby).await?;
    let outcome = demo::run(Some(url), &[SMALL_CACHE]).await;
    pgpool.wait().await?;
    outcome
}
