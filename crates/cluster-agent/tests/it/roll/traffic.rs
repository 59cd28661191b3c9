//! Numbered messages and requests from every agent to every other one, and what became of each.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::agent::{TIMEOUT, rest};

/// Between two rounds of one pair, so that twenty pairs leave the machine some capacity.
const PAUSE: Duration = Duration::from_millis(40);

/// Sends a request to an admin socket. Returns the body of a success, or else what went wrong.
pub(super) fn post(socket: &Path, route: &str, body: &str) -> Result<String, String> {
    request(socket, "POST", route, body)
}

/// The same with any method.
pub(super) fn request(socket: &Path, method: &str, route: &str, body: &str) -> Result<String, String> {
    let mut answer = String::new();
    let mut ask = || {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let head = "HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json";
        write!(stream, "{method} {route} {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        stream.read_to_string(&mut answer)
    };
    ask().map_err(|error| error.to_string())?;
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body).to_owned();
    if answer.starts_with("HTTP/1.1 2") { Ok(body) } else { Err(body) }
}

/// A message, and the request that followed it.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) text: String,
    pub(super) delivered: Result<(), String>,
    pub(super) answered: Result<(), String>,
    /// Neither of the two was being restarted at any time during the round.
    pub(super) undisturbed: bool,
}

struct Shared {
    sockets: Vec<PathBuf>,
    /// For each agent, how often a restart has begun or ended: odd during one.
    restarts: Vec<AtomicU64>,
    rounds: Mutex<Vec<Round>>,
    stop: AtomicBool,
}

pub(super) struct Traffic {
    shared: Arc<Shared>,
    pairs: Vec<JoinHandle<()>>,
}

impl Traffic {
    /// The agent at socket `i` is called `n{i + 1}`.
    pub(super) fn begin(sockets: Vec<PathBuf>) -> Self {
        let count = sockets.len();
        let restarts = (0..count).map(|_| AtomicU64::new(0)).collect();
        let shared = Arc::new(Shared { sockets, restarts, rounds: Mutex::default(), stop: AtomicBool::new(false) });
        let pairs = (0..count).flat_map(|from| (0..count).filter(move |to| *to != from).map(move |to| (from, to)));
        let start = |(from, to)| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.talk(from, to))
        };
        Self { pairs: pairs.map(start).collect(), shared }
    }

    /// The traffic goes on, but from and to this agent it may fail.
    pub(super) fn restart_begins(&self, agent: usize) {
        self.shared.restarts[agent].fetch_add(1, SeqCst);
    }

    /// The text of each sender's last undisturbed round with an agent whose restart has begun.
    pub(super) fn last_undisturbed_to(&self, agent: usize) -> Vec<String> {
        let rounds = self.shared.rounds.lock().expect("no panic");
        let to_it = rounds.iter().filter(|round| round.to == agent && round.undisturbed);
        BTreeMap::from_iter(to_it.map(|round| (round.from, &round.text))).into_values().cloned().collect()
    }

    pub(super) fn restart_ends(&self, agent: usize) {
        self.await_all_pairs();
        self.shared.restarts[agent].fetch_add(1, SeqCst);
        self.await_all_pairs();
    }

    /// Waits until every pair has had three more rounds without a failure.
    pub(super) fn await_all_pairs(&self) {
        let (from, deadline) = (self.shared.rounds.lock().expect("no panic").len(), Instant::now() + 2 * TIMEOUT);
        loop {
            let mut good: BTreeMap<(usize, usize), usize> = BTreeMap::new();
            for round in &self.shared.rounds.lock().expect("no panic")[from..] {
                let count = good.entry((round.from, round.to)).or_default();
                *count = if round.delivered.is_ok() && round.answered.is_ok() { *count + 1 } else { 0 };
            }
            if good.len() == self.pairs.len() && good.values().all(|count| *count >= 3) {
                return;
            }
            assert!(Instant::now() < deadline, "not all pairs talk; good rounds: {good:?}");
            rest(PAUSE);
        }
    }

    pub(super) fn end(mut self) -> Vec<Round> {
        self.shared.stop.store(true, SeqCst);
        self.pairs.drain(..).for_each(|pair| pair.join().expect("no panic"));
        std::mem::take(&mut self.shared.rounds.lock().expect("no panic"))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.stop.store(true, SeqCst);
    }
}

impl Shared {
    fn talk(&self, from: usize, to: usize) {
        let restarts = || [from, to].map(|agent| self.restarts[agent].load(SeqCst));
        for number in (0_u64..).take_while(|_| !self.stop.load(SeqCst)) {
            let (before, text) = (restarts(), format!("{from} to {to}, number {number}"));
            let body = json!({"node": format!("n{}", to + 1), "text": text, "timeout_ms": 20_000}).to_string();
            let delivered = post(&self.sockets[from], "/send", &body).map(drop);
            let echoed = |reply: String| if reply.contains(&text) { Ok(()) } else { Err(reply) };
            let answered = post(&self.sockets[from], "/request", &body).and_then(echoed);
            // Decided under the lock, so that `last_undisturbed_to` misses no round.
            let mut rounds = self.rounds.lock().expect("no panic");
            let undisturbed = before == restarts() && before.iter().all(|count| count % 2 == 0);
            rounds.push(Round { from, to, text, delivered, answered, undisturbed });
            drop(rounds);
            rest(PAUSE);
        }
    }
}
