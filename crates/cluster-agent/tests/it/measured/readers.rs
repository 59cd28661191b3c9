//! What many keys and their watchers cost the agent's other callers. `MEASURED_AGENT` names another agent to measure.

use std::io::BufRead;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::admin::{get, http};
use crate::agent::{Site, TIMEOUT, checked, has, rest, within};
use crate::programs::open_stream;

fn timed(admin: &str, path: &str) -> Duration {
    let began = Instant::now();
    assert_eq!(get(admin, path).0, 200, "{path}");
    began.elapsed()
}

fn summary(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    format!(
        "best {:.2?}, median {:.2?}, worst of {} {:.2?}",
        times[0],
        times[times.len() / 2],
        times.len(),
        times[times.len() - 1]
    )
}

#[test]
#[ignore = "a measurement: cargo xtask integration thirty_watchers"]
fn thirty_watchers_of_many_keys_measured() {
    let program = std::env::var_os("MEASURED_AGENT").unwrap_or_else(|| env!("CARGO_BIN_EXE_cluster").into());
    let site = Site::of(Path::new(&program), "prod");
    let agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let admins = [0, 1].map(|i| agents[i].admin.as_deref().expect("an admin address"));
    let [admin, other] = admins;
    for count in [500, 50_000] {
        let set = serde_json::Map::from_iter((1..=count).map(|i| (format!("{i:05}"), json!("value"))));
        let batch = json!({ "set": set }).to_string();
        admins.iter().for_each(|admin| assert_eq!(http(admin, "POST", "/kv", &batch).0, 204));
        let last = format!("/kv?key={count:05}");
        within(TIMEOUT, || has(get(admin, &last).1, "n2").and(has(get(other, &last).1, "n1")));
        checked(2, &format!("one key of {}: {}", 2 * count, summary((0..101).map(|_| timed(admin, &last)).collect())));
    }
    let began = Instant::now();
    let mut probes = Vec::new();
    std::thread::scope(|threads| {
        let watch = || {
            assert!(
                open_stream(admin, "/kv/watch").lines().map_while(Result::ok).any(|line| line == "event: caught_up")
            )
        };
        let watchers = Vec::from_iter((0..30).map(|_| threads.spawn(watch)));
        while !watchers.iter().all(|watcher| watcher.is_finished()) {
            assert!(began.elapsed() < 10 * TIMEOUT, "the watchers do not catch up");
            probes.push(timed(admin, "/healthz"));
            rest(Duration::from_millis(50));
        }
    });
    checked(2, &format!("30 watchers caught up in {:.1?}; /healthz meanwhile: {}", began.elapsed(), summary(probes)));
}
