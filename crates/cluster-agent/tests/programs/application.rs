//! An application with a node from the environment. Files in its directory tell it what to do.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use cluster_admin::Node;
use tokio::signal::unix::{SignalKind, signal};

const LOOK: Duration = Duration::from_millis(10);

fn is_told(what: &str) -> bool {
    Path::new(what).exists()
}

async fn wait_while(what: &str) {
    while is_told(what) {
        tokio::time::sleep(LOOK).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let drain_timeout = if is_told("impatient") { LOOK } else { Duration::from_secs(60) };
    let mut node = Node::from_env().await?.with_drain_timeout(drain_timeout);
    if is_told("restarts") {
        node = node.with_restart_on_signal(Duration::from_secs(60));
    }
    node.admin().add_readiness_check("store", || async {
        while is_told("hang") {
            std::thread::park_timeout(LOOK);
        }
        if is_told("store-down") { Err("it refuses connections") } else { Ok(()) }
    });
    let mut signals = tokio::task::JoinSet::new();
    if is_told("handles-signals") {
        let mut terminate = signal(SignalKind::terminate())?;
        writeln!(io::stderr(), "listening")?;
        signals.spawn(async move {
            for count in 1..=2 {
                terminate.recv().await;
                writeln!(io::stderr(), "caught {count}").expect("the test reads it");
            }
        });
    }
    if is_told("starting") {
        node.cluster().ready().await?;
        wait_while("starting").await;
    }

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    fs::write("address", listener.local_addr()?.to_string())?;
    let routes = axum::Router::new().nest_service("/internal", node.admin().probes());
    let stopping = node.stopping();
    let server = axum::serve(listener, routes).with_graceful_shutdown(async {
        stopping.await;
        wait_while("draining").await;
    });
    // Spawned, to show that it can be.
    let mut running = tokio::task::JoinSet::new();
    running.spawn(node.run_with(server));
    running.join_all().await.remove(0)??;
    Ok(())
}
