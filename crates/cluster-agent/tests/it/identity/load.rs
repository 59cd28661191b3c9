//! Requests between agents, without a break, while their certificates change.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::admin::http;
use crate::agent::{Agent, TIMEOUT, rest, within};

/// Sends requests from every agent to every other one until it ends.
pub(super) struct Load {
    shared: Arc<Shared>,
    callers: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    answered: AtomicU64,
    /// No longer asks others, and is no longer asked.
    excluded: Mutex<Option<String>>,
    failures: Mutex<Vec<String>>,
}

impl Shared {
    fn excludes(&self, name: &str) -> bool {
        self.excluded.lock().expect("no panic").as_deref() == Some(name)
    }
}

/// The pause between two requests of one caller: about a hundred a second each, which leaves the machine some capacity.
const PAUSE: Duration = Duration::from_millis(5);

impl Load {
    pub(super) fn begin(agents: &[Agent]) -> Self {
        let shared = Arc::<Shared>::default();
        let names: Vec<String> = agents.iter().map(|agent| agent.name.clone()).collect();
        let call = |agent: &Agent| {
            let (own, admin) = (agent.name.clone(), agent.admin.clone().expect("an admin address"));
            let others: Vec<String> = names.iter().filter(|name| **name != own).cloned().collect();
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || ask_in_turn(&shared, &own, &admin, &others))
        };
        Self { callers: agents.iter().map(call).collect(), shared }
    }

    /// From now on, requests from and to this agent may fail. Waits for those in flight.
    pub(super) fn exclude(&self, name: &str) {
        *self.shared.excluded.lock().expect("no panic") = Some(name.to_owned());
        rest(Duration::from_millis(100));
    }

    /// Waits until so many more requests have been answered.
    pub(super) fn pass(&self, count: u64) {
        let answered = || self.shared.answered.load(Ordering::Relaxed);
        let enough = answered() + count;
        within(TIMEOUT, || if answered() < enough { Err(format!("{:?}", self.shared.failures)) } else { Ok(()) });
    }

    /// Stops the load and returns the number of requests, all of which must have succeeded.
    pub(super) fn end(self) -> u64 {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.callers.into_iter().for_each(|caller| caller.join().expect("no panic"));
        let failures = self.shared.failures.lock().expect("no panic");
        assert!(failures.is_empty(), "{} requests failed: {:#?}", failures.len(), &failures[..failures.len().min(10)]);
        self.shared.answered.load(Ordering::Relaxed)
    }
}

fn ask_in_turn(shared: &Shared, own: &str, admin: &str, others: &[String]) {
    let began = Instant::now();
    for other in others.iter().cycle() {
        if shared.stop.load(Ordering::Relaxed) || shared.excludes(own) {
            return;
        }
        if shared.excludes(other) {
            continue;
        }
        let body = format!(r#"{{"node": "{other}", "text": "well?", "timeout_ms": 10000}}"#);
        let (_status, answer) = http(admin, "POST", "/request", &body);
        if answer.contains("well?") {
            shared.answered.fetch_add(1, Ordering::Relaxed);
        } else if !shared.excludes(other) && !shared.excludes(own) {
            let at = began.elapsed().as_secs_f64();
            shared.failures.lock().expect("no panic").push(format!("{at:.1} s: {own} to {other}: {answer}"));
        }
        rest(PAUSE);
    }
}
