//! The watched process's end of its lifelines: it keeps them open, and does nothing else with them.
//!
//! The thread that does this has its own file descriptor table, and another thread exits after it: see `descriptors`.
//! It must therefore not use anything of another thread except memory: no logging, no runtime.

mod room;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use socket2::{Domain, Protocol, Socket, Type};

use crate::descriptors::{self, leave_table};
use crate::keepalive;
use crate::visitors::{Forwarder, Magic, Visitors, Way};
use crate::wire::{Ends, Keys, QUESTION_LEN};
use room::Limits;

/// Time limit for a new connection to identify itself.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the thread checks whether to exit, besides being woken.
const LOOK_EVERY: Duration = Duration::from_secs(1);

const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);

/// Who holds a lifeline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    Member,
    Client,
}

/// For each question, its answer and who may ask it.
type Admitted = BTreeMap<[u8; 32], ([u8; 32], Holder)>;

/// The peers that may hold lifelines.
#[derive(Default)]
struct Known {
    keys: Mutex<Admitted>,
    over: AtomicBool,
    resets_clients: AtomicBool,
    kept: AtomicUsize,
    refused: AtomicU64,
    clients_kept: AtomicUsize,
    clients_refused: AtomicU64,
}

impl std::fmt::Debug for Known {
    /// The questions and answers are secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Known(..)")
    }
}

impl Known {
    fn keys(&self) -> std::sync::MutexGuard<'_, Admitted> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the lifelines that other processes hold to this one open, until it is dropped or the process ends.
#[derive(Debug)]
pub struct Acceptor {
    addr: SocketAddr,
    known: Arc<Known>,
    threads: Vec<JoinHandle<()>>,
    /// A datagram to this address wakes the thread. Other ways to wake it use a file descriptor, whose number means
    /// something else in the thread's own table.
    waker: SocketAddr,
}

impl Acceptor {
    /// Listens on this address.
    ///
    /// # Errors
    /// If the port is taken, or a thread cannot be started.
    pub fn listen(addr: SocketAddr) -> io::Result<Self> {
        Self::begin(addr, None, Limits::DEFAULT)
    }

    /// Like [`listen`](Self::listen), but passes connections that begin with `word` on to another part of this process.
    /// Must be called within a tokio runtime.
    ///
    /// ```
    /// use cluster_lifeline::{Acceptor, Visitors, Magic};
    /// use tokio::io::{AsyncReadExt, AsyncWriteExt};
    /// use tokio::net::TcpStream;
    ///
    /// const BACKUPS: Magic = *b"backups?";
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> std::io::Result<()> {
    /// let any_port = ([127, 0, 0, 1], 0).into();
    /// let (acceptor, visitors): (Acceptor, Visitors) = Acceptor::listen_with_visitors(any_port, BACKUPS)?;
    /// let mut client = TcpStream::connect(acceptor.addr()).await?;
    /// client.write_all(b"backups?newest").await?;
    ///
    /// let visitor = visitors.next().await?;
    /// visitor.set_nonblocking(true)?;
    /// let mut said = [0; 14];
    /// TcpStream::from_std(visitor)?.read_exact(&mut said).await?;
    /// assert_eq!(&said, b"backups?newest", "all of it, the word too");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`listen`](Self::listen), or if no file descriptor is free.
    pub fn listen_with_visitors(addr: SocketAddr, word: Magic) -> io::Result<(Self, Visitors)> {
        let (visitors, way) = Visitors::new(word)?;
        Ok((Self::begin(addr, Some(way), Limits::DEFAULT)?, visitors))
    }

    fn begin(addr: SocketAddr, way: Option<Way>, limits: Limits) -> io::Result<Self> {
        let (known, (bound, is_bound)) = (Arc::<Known>::default(), mpsc::sync_channel(1));
        let its_way = way.as_ref().map(Way::shared);
        let is_shared = descriptors::must_be_shared();
        let keeps = spawn("lifelines", &known, move |known| {
            let inherited = its_way.as_ref().and_then(Way::number);
            let table = if is_shared { None } else { leave_table(inherited) };
            // Drop this thread's reference to the shared socket before the starting thread drops its own. The last one
            // closes the descriptor, which must happen in the table of all other threads.
            let forwarder = its_way.map(Way::enter).transpose();
            table.into_iter().for_each(descriptors::OwnTable::close_inherited);
            match forwarder.and_then(|forwarder| Worker::listen(addr, forwarder, limits)) {
                Ok((kept, addrs)) => {
                    // The starting thread waits for this.
                    let _ = bound.send(Ok(addrs));
                    kept.run(known);
                }
                // The starting thread waits for this, too.
                Err(error) => drop(bound.send(Err(error))),
            }
        })?;
        let outcome = is_bound.recv().unwrap_or_else(|_gone| Err(io::Error::other("the thread has ended")));
        drop(way);
        let (addr, waker) = outcome?;
        let mut acceptor = Self { addr, known, threads: vec![keeps], waker };
        // This thread exits after the other one. It shares the files and signals of the process.
        acceptor.threads.push(spawn("lifelines-last", &acceptor.known, |known| {
            while !known.over.load(Ordering::Relaxed) {
                std::thread::park();
            }
        })?);
        Ok(acceptor)
    }

    /// Where it listens.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The number of lifelines that others hold to this process, without those of [clients](Self::admit_client).
    #[must_use]
    pub fn kept(&self) -> usize {
        self.known.kept.load(Ordering::Relaxed)
    }

    /// How many connections were refused or reset since the start, for want of room or of file descriptors.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.known.refused.load(Ordering::Relaxed)
    }

    /// Allows a peer with these keys to hold a lifeline.
    pub fn admit(&self, keys: &Keys) {
        self.known.keys().insert(keys.question, (keys.answer, Holder::Member));
    }

    /// Like [`admit`](Self::admit), for a peer of lower priority. Such clients hold at most 256 lifelines, and one for
    /// each pair of keys. When the acceptor is full, it resets a client's lifeline to make room for a new connection.
    pub fn admit_client(&self, keys: &Keys) {
        self.known.keys().insert(keys.question, (keys.answer, Holder::Client));
    }

    /// The number of lifelines that clients hold to this process.
    #[must_use]
    pub fn clients_kept(&self) -> usize {
        self.known.clients_kept.load(Ordering::Relaxed)
    }

    /// How many lifelines were refused since the start because clients had used up their quota.
    #[must_use]
    pub fn clients_refused(&self) -> u64 {
        self.known.clients_refused.load(Ordering::Relaxed)
    }

    /// Says that the process will still serve its clients after this is dropped. Their lifelines then end with a reset,
    /// which does not look like the end of the process.
    pub fn reset_clients_on_drop(&self) {
        self.known.resets_clients.store(true, Ordering::Relaxed);
    }

    /// Rejects new lifelines with these keys. Existing ones stay open, until their room is needed.
    pub fn dismiss(&self, keys: &Keys) {
        self.known.keys().remove(&keys.question);
    }
}

impl Drop for Acceptor {
    /// Closes all lifelines. To their holders this looks like the end of the process, unless they hear from it
    /// otherwise.
    fn drop(&mut self) {
        self.known.over.store(true, Ordering::Release);
        // If this fails, the thread notices by itself within a second.
        drop(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|from| from.send_to(&[0], self.waker)));
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            // A thread that panicked has already closed its connections.
            drop(thread.join());
        }
    }
}

fn spawn(name: &str, known: &Arc<Known>, run: impl FnOnce(&Known) + Send + 'static) -> io::Result<JoinHandle<()>> {
    let known = Arc::clone(known);
    std::thread::Builder::new().name(name.to_owned()).spawn(move || run(&known))
}

#[expect(clippy::disallowed_methods, reason = "this thread has no clock of anybody else's")]
fn now() -> Instant {
    Instant::now()
}

fn listener(addr: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = descriptors::raised(Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?);
    if addr.is_ipv6() {
        // A system without dual-stack sockets still serves IPv6.
        let _ = socket.set_only_v6(false);
    }
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    socket.listen(128)?;
    Ok(socket.into())
}

/// A connection, and what its peer has sent.
struct Line {
    stream: mio::net::TcpStream,
    ends: Ends,
    question: Vec<u8>,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The peer must identify itself by this time.
    Asking {
        until: Instant,
    },
    Kept(Holder),
}

/// The state of the lifeline thread.
struct Worker {
    poll: Poll,
    /// `None` from when the system has destroyed it, as `ss --kill` does, until it can be opened again.
    listener: Option<mio::net::TcpListener>,
    addr: SocketAddr,
    waker: mio::net::UdpSocket,
    lines: BTreeMap<usize, Line>,
    next: usize,
    limits: Limits,
    /// Passes on connections for another part of the process.
    forwarder: Option<Forwarder>,
}

impl Worker {
    /// Returns the address it listens on, and the one that wakes it.
    fn listen(
        addr: SocketAddr,
        forwarder: Option<Forwarder>,
        limits: Limits,
    ) -> io::Result<(Self, (SocketAddr, SocketAddr))> {
        let mut listener = mio::net::TcpListener::from_std(listener(addr)?);
        let waker = UdpSocket::from(mio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into())?);
        let mut waker = mio::net::UdpSocket::from_std(descriptors::raised(waker.into()).into());
        let (poll, addrs) = (Poll::new()?, (listener.local_addr()?, waker.local_addr()?));
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        poll.registry().register(&mut waker, WAKER, Interest::READABLE)?;
        let (listener, addr) = (Some(listener), addrs.0);
        Ok((Self { poll, listener, addr, waker, lines: BTreeMap::new(), next: 0, limits, forwarder }, addrs))
    }

    fn listen_again(&self) -> io::Result<mio::net::TcpListener> {
        let mut listener = mio::net::TcpListener::from_std(listener(self.addr)?);
        self.poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        Ok(listener)
    }

    fn run(mut self, known: &Known) {
        let mut events = Events::with_capacity(64);
        while !known.over.load(Ordering::Acquire) {
            if self.poll.poll(&mut events, Some(LOOK_EVERY)).is_err_and(|e| e.kind() != io::ErrorKind::Interrupted) {
                return;
            }
            let ready: Vec<Token> = events.iter().map(mio::event::Event::token).collect();
            for token in ready {
                if token == LISTENER {
                    self.accept(known);
                } else if token == WAKER {
                    // This only wakes the thread; the loop condition checks why.
                    while self.waker.recv(&mut [0]).is_ok() {}
                } else if let Some(is_known) = self.forward(token.0) {
                    if is_known {
                        self.lines.remove(&token.0);
                    }
                } else if self.turn(token.0, known).is_none() {
                    self.lines.remove(&token.0);
                }
            }
            if self.listener.is_none() {
                self.listener = self.listen_again().ok();
            }
            let now = now();
            self.lines.retain(|_, line| !matches!(line.phase, Phase::Asking { until } if now >= until));
            known.kept.store(self.kept_for(Holder::Member).count(), Ordering::Relaxed);
            known.clients_kept.store(self.kept_for(Holder::Client).count(), Ordering::Relaxed);
        }
        if known.resets_clients.load(Ordering::Relaxed) {
            self.reset_clients();
        }
    }

    /// The lifelines of one kind with their tokens, the oldest first.
    fn kept_for(&self, holder: Holder) -> impl Iterator<Item = (&usize, &Line)> {
        self.lines.iter().filter(move |(_, line)| line.phase == Phase::Kept(holder))
    }

    /// Reads from a connection, and answers its question once that is complete. Returns `None` if the connection must be
    /// closed.
    fn turn(&mut self, token: usize, known: &Known) -> Option<()> {
        let line = self.lines.get_mut(&token)?;
        line.read()?;
        if matches!(line.phase, Phase::Kept(_)) || line.question.len() < QUESTION_LEN {
            return Some(());
        }
        let question = line.asked()?;
        let (answer, holder) = *known.keys().get(&question)?;
        if holder == Holder::Client && !self.make_room_for_client(known, question) {
            return None;
        }
        let line = self.lines.get_mut(&token)?;
        line.phase = Phase::Kept(holder);
        // The send buffer of a new connection has room for it.
        line.stream.write_all(&Keys::write_answer(&answer, line.ends)).ok()
    }

    /// Passes on a connection for another part of the process. Returns `true` if it was passed on, `false` if its word
    /// is still incomplete, and `None` if it is not such a connection.
    fn forward(&mut self, line: usize) -> Option<bool> {
        let (forwarder, line) = (self.forwarder.as_ref()?, self.lines.get_mut(&line)?);
        if !line.question.is_empty() {
            return None;
        }
        let mut word = Magic::default();
        let come = line.stream.peek(&mut word).ok().filter(|come| *come > 0)?;
        if word[..come] != forwarder.word[..come] {
            return None;
        }
        let is_complete = come == word.len();
        if is_complete && self.poll.registry().deregister(&mut line.stream).is_ok() {
            forwarder.forward(&line.stream);
        }
        Some(is_complete)
    }

    fn accept(&mut self, known: &Known) {
        while let Some(listener) = &self.listener {
            let (stream, observer) = match listener.accept() {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                // mio could not read the address of a peer that has already gone.
                Err(error) if error.raw_os_error().is_none() => continue,
                // The socket no longer listens.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    self.listener = None;
                    return;
                }
                // Out of file descriptors.
                Err(error) if error.kind() != io::ErrorKind::WouldBlock && self.make_room(known) => continue,
                Err(_) => return,
            };
            if self.lines.len() >= self.limits.total && !self.make_room(known) {
                continue;
            }
            let stream = descriptors::raised(std::net::TcpStream::from(stream).into());
            let mut stream = mio::net::TcpStream::from_std(stream.into());
            let Ok(kept) = keepalive::set((&stream).into()).and_then(|()| stream.local_addr()) else { continue };
            let token = self.next;
            if self.poll.registry().register(&mut stream, Token(token), Interest::READABLE).is_ok() {
                self.next += 1;
                let (ends, phase) = (Ends { observer, kept }, Phase::Asking { until: now() + QUESTION_TIMEOUT });
                self.lines.insert(token, Line { stream, ends, question: Vec::new(), phase });
            }
        }
    }
}

impl Line {
    /// Reads the available data. Returns `None` if the connection must be closed.
    fn read(&mut self) -> Option<()> {
        let mut piece = [0; QUESTION_LEN];
        loop {
            match self.stream.read(&mut piece) {
                Ok(0) => return None,
                Ok(read) if self.question.len() + read <= QUESTION_LEN => {
                    self.question.extend_from_slice(&piece[..read]);
                }
                // Nothing is ever sent after the question.
                Ok(_) => return None,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Some(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return None,
            }
        }
    }

    /// The peer's question, if it is complete and well-formed.
    fn asked(&self) -> Option<[u8; 32]> {
        Keys::read_question(self.question.as_slice().try_into().ok()?)
    }
}

#[cfg(test)]
mod tests;
