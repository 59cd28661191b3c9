//! Two programs with different versions of one type, as processes.

use std::process::Stdio;

use cluster_manager::Pki;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::S;

#[tokio::test]
async fn two_binaries_with_different_versions_of_a_type_talk_in_both_directions() {
    let dir = tempfile::tempdir().unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    Pki::new(dir.path()).init("shop".parse().unwrap(), now).unwrap();
    let both = async {
        let (mut running, mut seed) = (Vec::new(), None);
        for program in [env!("CARGO_BIN_EXE_orders_v1"), env!("CARGO_BIN_EXE_orders_v2")] {
            let mut command = Command::new(program);
            command.arg(dir.path()).args(&seed).stdout(Stdio::piped()).kill_on_drop(true);
            let mut child = command.spawn().unwrap();
            let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
            seed = lines.next_line().await.unwrap().unwrap().strip_prefix("listening ").map(str::to_owned);
            running.push((child, lines));
        }
        let seen_by_old = r#"Order { item: "bolts", fax: None }"#;
        let seen_by_new = r#"Order { express: false, item: "nuts", note: None }"#;
        for ((mut child, mut lines), order) in running.into_iter().zip([seen_by_old, seen_by_new]) {
            let mut printed = Vec::new();
            while let Some(line) = lines.next_line().await.unwrap() {
                printed.push(line);
            }
            printed.sort();
            assert_eq!(printed, ["asked", "called", "item", "reply", "told"].map(|way| format!("{way} {order}")));
            assert!(child.wait().await.unwrap().success());
        }
    };
    tokio::time::timeout(60 * S, both).await.expect("both end");
}
