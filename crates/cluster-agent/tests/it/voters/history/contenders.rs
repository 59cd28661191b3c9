//! Three clients on every machine. Two hold the name `term`, by the stream and by plain requests, and record for how
//! long their agent has promised it. The third runs commands under the name `job`, where a file lock of the kernel is
//! the witness.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fastrand::Rng;
use outside_tools::KilledOnDrop;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::agent::rest;
use crate::locks::P;
use crate::voters::fleet::{MACHINES, client, path};

const COMMANDS: &str = "/run/commands";

/// The work is a step outside of the command's process group.
const JOB: &str =
    r#"exec 9>>"$0"; flock --nonblock 9; echo "$CLUSTER_LOCK_TOKEN $? $1" >&9; timeout 60 sleep "$2"; true"#;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Contenders {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    terms: Mutex<Vec<Term>>,
    terms_by_requests: AtomicUsize,
}

/// A time in which a client had the right to act.
#[derive(Debug)]
struct Term {
    machine: char,
    token: u64,
    from: Instant,
    until: Instant,
}

impl Contenders {
    pub(super) fn start(rng: &mut Rng) -> Self {
        let shared = Arc::new(Shared::default());
        let mut threads = Vec::new();
        for machine in MACHINES.chars() {
            for contend in [Shared::hold_term, Shared::hold_by_requests, Shared::run_command] {
                let shared = Arc::clone(&shared);
                let mut rng = rng.fork();
                threads.push(std::thread::spawn(move || {
                    while !shared.is_over() {
                        if contend(&shared, machine, &mut rng).is_none() {
                            rest(P / 2);
                        }
                    }
                }));
            }
        }
        Self { shared, threads }
    }

    /// Checks the history so far, and returns the numbers of terms and of commands.
    pub(super) fn check(&self) -> (usize, usize) {
        let mut terms = self.shared.terms.lock().expect("no panic");
        terms.sort_by_key(|term| term.from);
        for (earlier, later) in terms.iter().zip(terms.iter().skip(1)) {
            assert!(
                earlier.until <= later.from,
                "{} and {} overlap: {earlier:?}, {later:?}",
                earlier.machine,
                later.machine
            );
            assert!(earlier.token < later.token, "a token did not rise: {earlier:?}, {later:?}");
        }
        let text = std::fs::read_to_string(COMMANDS).unwrap_or_default();
        let lines = Vec::from_iter(text.split_inclusive('\n').filter(|line| line.ends_with('\n')));
        let field = |line: &str, at| line.split(' ').nth(at).and_then(|field| field.parse::<u64>().ok()).expect(line);
        for pair in lines.windows(2) {
            assert!(pair.iter().all(|line| field(line, 1) == 0), "two commands ran at once: {pair:?}");
            assert!(field(pair[0], 0) < field(pair[1], 0), "a command's token did not rise: {pair:?}");
        }
        (terms.len(), lines.len())
    }

    pub(super) fn terms_by_requests(&self) -> usize {
        self.shared.terms_by_requests.load(Ordering::Relaxed)
    }

    pub(super) fn finish(mut self) -> (usize, usize) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().expect("no panic"));
        self.check()
    }
}

impl Shared {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn hold_term(&self, machine: char, rng: &mut Rng) -> Option<()> {
        let mut events = BufReader::new(post(machine, "/lock", &json!({ "name": "term" }))?);
        let token = self.token_from(&mut events)?;
        let from = Instant::now();
        let end = from + holding_time(rng);
        let mut promised = valid_until(machine, token).filter(|until| *until > from)?;
        while Instant::now() < end.min(promised) && !self.is_over() {
            rest(POLL_INTERVAL.min(end.saturating_duration_since(Instant::now())));
            promised = valid_until(machine, token).map_or(promised, |until| until.max(promised));
        }
        let until = promised.min(Instant::now());
        self.terms.lock().ok()?.push(Term { machine, token, from, until });
        Some(())
    }

    /// Some clients lose an answer, and some fall silent and use all the time that they were promised.
    fn hold_by_requests(&self, machine: char, rng: &mut Rng) -> Option<()> {
        let secret = format!("{:032x}", rng.u128(..));
        let ttl = P.mul_f64(0.25 + 1.25 * rng.f64());
        let acquire = json!({ "name": "term", "secret": secret, "ttl_ms": ttl.as_millis() });
        if rng.u8(..5) == 0 {
            self.wait_for_grant(machine, &acquire)?;
        }
        let (token, mut promised) = self.wait_for_grant(machine, &acquire)?;
        let from = Instant::now();
        let end = from + holding_time(rng);
        let holder = json!({ "name": "term", "secret": secret, "token": token });
        loop {
            promised = promised_by(machine, "/lock/renew", &holder).map_or(promised, |until| until.max(promised));
            if Instant::now() >= end.min(promised) || self.is_over() {
                break;
            }
            rest(POLL_INTERVAL.min(end.saturating_duration_since(Instant::now())));
        }
        let releases = rng.u8(..8) != 0;
        let until = if releases { promised.min(Instant::now()) } else { promised };
        if until > from {
            self.terms.lock().ok()?.push(Term { machine, token, from, until });
            self.terms_by_requests.fetch_add(1, Ordering::Relaxed);
        }
        if releases {
            post(machine, "/lock/release", &holder)?.read_to_end(&mut Vec::new()).ok()?;
        }
        Some(())
    }

    /// Returns the token, and the end of the promised time.
    fn wait_for_grant(&self, machine: char, body: &Value) -> Option<(u64, Instant)> {
        let asked = Instant::now();
        let mut stream = post(machine, "/lock/acquire", body)?;
        let mut answer = String::new();
        while let Err(error) = stream.read_to_string(&mut answer) {
            if error.kind() != ErrorKind::WouldBlock || self.is_over() {
                return None;
            }
        }
        Some((number_in(&answer, "token")?, asked + Duration::from_millis(number_in(&answer, "left_ms")?)))
    }

    fn token_from(&self, events: &mut BufReader<UnixStream>) -> Option<u64> {
        let mut said = String::new();
        while !self.is_over() {
            match events.read_line(&mut said) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => break,
                Ok(_) => {
                    if let Some((_, data)) = said.split_once("\ndata: ") {
                        return serde_json::from_str::<Value>(data).ok()?["token"].as_u64();
                    }
                }
            }
        }
        None
    }

    /// Some clients are killed or stopped, while they wait or hold.
    fn run_command(&self, machine: char, rng: &mut Rng) -> Option<()> {
        let mut command = client(machine, "lock job -- sh -c");
        command.args([JOB, COMMANDS, &machine.to_string(), &holding_time(rng).as_secs_f64().to_string()]);
        let mut lock = KilledOnDrop(command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts"));
        let pid = Pid::from_child(&lock.0);
        while !self.is_over() {
            if let Some(status) = lock.0.try_wait().expect("a child") {
                return status.success().then_some(());
            }
            match rng.u8(..100) {
                0 => break,
                1 => {
                    kill_process(pid, Signal::STOP).expect("the signal is sent");
                    rest(P.mul_f64(1.5 * rng.f64()));
                    kill_process(pid, Signal::CONT).expect("the signal is sent");
                }
                _ => rest(POLL_INTERVAL),
            }
        }
        Some(())
    }
}

/// Most terms are short, so that there are many. Most of the time is in long ones, which outlast a lease.
fn holding_time(rng: &mut Rng) -> Duration {
    if rng.u8(..5) == 0 { P * 2 } else { POLL_INTERVAL.mul_f64(rng.f64()) }
}

fn valid_until(machine: char, token: u64) -> Option<Instant> {
    promised_by(machine, "/lock/left", &json!({ "name": "term", "token": token }))
}

fn promised_by(machine: char, route: &str, body: &Value) -> Option<Instant> {
    let asked = Instant::now();
    let mut answer = String::new();
    post(machine, route, body)?.read_to_string(&mut answer).ok()?;
    let left_ms = number_in(&answer, "left_ms")?;
    (left_ms > 0).then(|| asked + Duration::from_millis(left_ms))
}

fn number_in(answer: &str, field: &str) -> Option<u64> {
    serde_json::from_str::<Value>(answer.split_once("\r\n\r\n")?.1).ok()?[field].as_u64()
}

fn post(machine: char, route: &str, body: &Value) -> Option<UnixStream> {
    let mut stream = UnixStream::connect(path(machine, "admin")).ok()?;
    stream.set_read_timeout(Some(P / 2)).ok()?;
    let head =
        format!("POST {route} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json");
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.to_string().len());
    stream.write_all(request.as_bytes()).ok().map(|()| stream)
}
