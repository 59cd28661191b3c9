//! A first test in a simulation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::{Channel, Context, Encoding, Router, TypedRequest};
use cluster_testkit::scenario::DiskFault;
use cluster_testkit::{Act, SimNode, Simulation};
use serde::{Deserialize, Serialize};

const S: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct CountOne;

impl TypedRequest for CountOne {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = u64;
}

/// Shared by the whole simulation: how many counts were acknowledged.
#[derive(Default)]
struct Acknowledged(AtomicU64);

/// Runs on each machine, again after each boot.
async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let file = node.disk().open("count").await?;
    let count = file.len().await?;
    tracing::info!(count, "opened the file");
    let router = Router::builder()
        .answer(move |_from: Context, _: CountOne| {
            let file = file.clone();
            async move {
                file.append(b"+").await?;
                file.sync().await?; // without this, a power cut loses what was acknowledged
                Ok(file.len().await? as u64)
            }
        })
        .build()?;
    let cluster = node.start(node.builder().router(router)).await?;

    let first = node.names()[0].clone();
    let acknowledged = node.shared::<Acknowledged>();
    loop {
        let before = acknowledged.0.load(Ordering::Relaxed);
        if let Ok(count) = cluster.ask(&first, &CountOne, S).await {
            if count <= before {
                return Err(format!("{before} were acknowledged, and {count} are there").into());
            }
            acknowledged.0.fetch_add(1, Ordering::Relaxed);
        }
        node.sleep(S / 2).await;
    }
}

fn main() {
    Simulation::new(3)
        .named("counting")
        .sharing(Acknowledged::default)
        .system(system)
        .restart(5 * S..7 * S, 0)
        .split(12 * S..17 * S, [0], [1, 2])
        .then_quiet(20 * S)
        .at_the_end("it was used", |end| match end.shared::<Acknowledged>().0.load(Ordering::Relaxed) {
            few @ 0..50 => Err(format!("only {few} were acknowledged")),
            _ => Ok(()),
        })
        .seeds(0..4)
        .run();
}

#[test]
fn runs() {
    main();
}

/// The manual shows the report of this failure, and some lines of its trace. The suite `drift` compiles this test
/// in a user's project, which has only the manual's dependencies and no page, and skips it there.
#[test]
fn the_manual_shows_a_real_report() {
    let lying_disk = Simulation::new(3)
        .named("counting")
        .sharing(Acknowledged::default)
        .system(system)
        .at(S, Act::DiskFault { node: 0, fault: Some(DiskFault::LostSync) })
        .restart(5 * S..7 * S, 0)
        .split(12 * S..17 * S, [0], [1, 2])
        .then_quiet(20 * S);
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("real-report");
    let _absent_at_first = std::fs::remove_dir_all(&dir);
    let run = || {
        let failure = lying_disk.try_run_into(&dir, 600 * S).unwrap_err();
        failure.to_string().replace(dir.to_str().unwrap(), "target/simulation")
    };
    // A report takes the name of the test from its thread.
    let test = std::thread::Builder::new().name("counting".to_owned());
    let report = std::thread::scope(|scope| test.spawn_scoped(scope, run).unwrap().join().unwrap());
    let events = std::fs::read_to_string(dir.join("counting-0/events.txt")).unwrap();

    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/testing/simulation.md")).unwrap();
    let blocks = Vec::from_iter(page.split("```text\n").skip(1).filter_map(|rest| rest.split("```").next()));
    assert_eq!(blocks.len(), 2);
    // As for the manual's commands, numbers and spacing may differ, and `...` stands for what is left out.
    let words = |text: &str| text.replace(|c: char| c.is_ascii_digit() || c == '.' || c == ' ', "");
    for (shown, real) in blocks.into_iter().zip([report, events]) {
        let all = words(&real) + "\n";
        let found = shown
            .split("...")
            .map(words)
            .try_fold(&all[..], |rest, part| rest.split_once(part.trim_matches('\n')).map(|(_, rest)| rest));
        assert!(found.is_some(), "the manual shows\n{shown}\nbut it is\n{real}");
    }
}
