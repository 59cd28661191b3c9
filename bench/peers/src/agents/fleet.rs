//! The agents of one cluster as child processes, and what they print about each other.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

const FIRST_START_MAX: Duration = Duration::from_secs(30);

/// Both run with their default settings, which leave serf's traffic unencrypted.
pub(super) enum Program {
    Ours { agent: PathBuf, pki: PathBuf },
    Serf,
}

impl Program {
    pub(super) fn ours(agent: &Path, pki: &Path) -> Self {
        let made = Command::new(agent).args(["pki", "init", "--cluster", "bench"]).arg(pki).output();
        assert!(made.is_ok_and(|made| made.status.success()), "{} cannot make an authority", agent.display());
        Self::Ours { agent: agent.to_owned(), pki: pki.to_owned() }
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Ours { .. } => "ours",
            Self::Serf => "serf",
        }
    }

    /// The agent starts when its standard input ends. Spawned one by one, the first would slow the start of the last.
    fn command(&self, name: &str, bind: SocketAddr, seed: Option<SocketAddr>) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"read go; exec "$0" "$@""#]);
        command.arg(if let Self::Ours { agent, .. } = self { agent } else { Path::new("serf") });
        match self {
            Self::Ours { pki, .. } => command.args(["agent", "--name", name, "--events", "json", "--pki"]).arg(pki),
            Self::Serf => command.args(["agent", "--node", name, "--rpc-addr", "127.0.0.1:0"]),
        };
        command.arg(format!("--bind={bind}")).args(seed.map(|seed| format!("--join={seed}")));
        command
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum News {
    /// The agent itself has started, or another has joined.
    Alive,
    Failed,
}

/// What a line of either program says, and about which agent.
fn news_in(line: &str) -> Option<(News, usize)> {
    const SIGNS: [(&str, &str, News); 5] = [
        (r#""event":"ready""#, r#""node":"n"#, News::Alive),
        (r#""event":"joined""#, r#""node":"n"#, News::Alive),
        (r#""event":"failed""#, r#""node":"n"#, News::Failed),
        ("EventMemberJoin", ": n", News::Alive),
        ("EventMemberFailed", ": n", News::Failed),
    ];
    SIGNS.into_iter().find_map(|(event, name, news)| {
        let number = line.split_once(event)?.1.split_once(name)?.1.split(|c: char| !c.is_ascii_digit()).next()?;
        Some((news, number.parse().ok()?))
    })
}

/// When which agent said what about which.
type Said = (Instant, usize, News, usize);

pub(super) struct Fleet {
    agents: Vec<Child>,
    said: Receiver<Said>,
    known: BTreeSet<(usize, usize)>,
    last_known: Option<Instant>,
    failures: usize,
}

impl Fleet {
    /// Starts one agent. The others wait for [`release`](Self::release).
    pub(super) fn prepare(program: &Program, size: usize) -> Self {
        // serf does not tell which port it got. So each agent has its own address, and all have this port's number.
        let reserved = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = reserved.local_addr().expect("it is bound").port();
        let addr = |i: usize| SocketAddr::from(([127, 0, 1 + (i / 250) as u8, 1 + (i % 250) as u8], port));
        let (say, said) = channel();
        let mut fleet = Self { agents: Vec::new(), said, known: BTreeSet::new(), last_known: None, failures: 0 };
        fleet.add(program.command("n0", addr(0), None), say.clone());
        fleet.release();
        fleet.until(1, FIRST_START_MAX, |_, news, _| news == News::Alive).expect("it starts");
        (1..size).for_each(|i| fleet.add(program.command(&format!("n{i}"), addr(i), Some(addr(0))), say.clone()));
        fleet
    }

    /// Follows what the agents say, until so many pairs know each other. `None` if they do not by the deadline.
    pub(super) fn until_known(&mut self, pairs: usize, deadline: Instant) -> Option<Instant> {
        while self.known.len() < pairs {
            let (at, by, news, about) =
                self.said.recv_timeout(deadline.checked_duration_since(Instant::now())?).ok()?;
            self.failures += usize::from(news == News::Failed);
            if news == News::Alive && by != about && self.known.insert((by, about)) {
                self.last_known = Some(at);
            }
        }
        self.last_known
    }

    /// How many verdicts were reported meanwhile.
    pub(super) const fn failures(&self) -> usize {
        self.failures
    }

    fn add(&mut self, mut command: Command, say: Sender<Said>) {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
        let (by, lines) = (self.agents.len(), BufReader::new(child.stdout.take().expect("piped")).lines());
        let news = lines.map_while(Result::ok).filter_map(|line| news_in(&line));
        // Ends with the process.
        std::thread::spawn(move || news.for_each(|(news, about)| _ = say.send((Instant::now(), by, news, about))));
        self.agents.push(child);
    }

    pub(super) fn release(&mut self) {
        self.agents.iter_mut().for_each(|agent| drop(agent.stdin.take()));
    }

    /// When so many different pairs of agents had said what is `wanted`.
    fn until(&self, pairs: usize, timeout: Duration, wanted: impl Fn(usize, News, usize) -> bool) -> Option<Instant> {
        let (mut seen, deadline) = (BTreeSet::new(), Instant::now() + timeout);
        loop {
            let next = self.said.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let (at, by, news, about) = next.ok()?;
            if wanted(by, news, about) && seen.insert((by, about)) && seen.len() == pairs {
                return Some(at);
            }
        }
    }

    pub(super) fn ids(&self) -> Vec<u32> {
        self.agents.iter().map(Child::id).collect()
    }

    /// Kills an agent. Returns how long it took until all others had declared it failed, or the timeout.
    pub(super) fn kill_last(&mut self, timeout: Duration) -> Duration {
        let (mut last, began) = (self.agents.pop().expect("an agent"), Instant::now());
        last.kill().and_then(|()| last.wait()).expect("it is ours");
        let others = self.agents.len();
        let known = self.until(others, timeout, |_, news, about| news == News::Failed && about == others);
        known.map_or(timeout, |known| known - began)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Some may have ended already.
        self.agents.iter_mut().for_each(|agent| _ = agent.kill());
        self.agents.iter_mut().for_each(|agent| _ = agent.wait());
    }
}
