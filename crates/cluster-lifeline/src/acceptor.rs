//! The watched process's end of its lifelines: it keeps them open, and does nothing else with them.
//!
//! The thread that does this has its own file descriptor table, and another thread exits after it: see `descriptors`.
//! It must therefore not use anything of another thread except memory: no logging, no runtime.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::descriptors::{self, leave_table};
use crate::keepalive;
use crate::visitors::{Forwarder, Magic, Visitors, Way};
use crate::wire::{Ends, Keys, QUESTION_LEN};

/// Maximum number of connections: some hundred observers, plus unidentified peers.
const KEPT_MAX: usize = 1_024;

/// Time limit for a new connection to identify itself.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the thread checks whether to exit, besides being woken.
const LOOK_EVERY: Duration = Duration::from_secs(1);

const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);

/// The peers that may hold lifelines.
#[derive(Default)]
struct Known {
    /// The answer to each question.
    keys: Mutex<BTreeMap<[u8; 32], [u8; 32]>>,
    over: AtomicBool,
    kept: AtomicUsize,
    refused: AtomicU64,
}

impl std::fmt::Debug for Known {
    /// The questions and answers are secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Known(..)")
    }
}

impl Known {
    fn keys(&self) -> std::sync::MutexGuard<'_, BTreeMap<[u8; 32], [u8; 32]>> {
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
        Self::begin(addr, None, KEPT_MAX)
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
        Ok((Self::begin(addr, Some(way), KEPT_MAX)?, visitors))
    }

    fn begin(addr: SocketAddr, way: Option<Way>, kept_max: usize) -> io::Result<Self> {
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
            match forwarder.and_then(|forwarder| Worker::listen(addr, forwarder, kept_max)) {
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

    /// The number of lifelines that others hold to this process.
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
        self.known.keys().insert(keys.question, keys.answer);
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
        self.known.over.store(true, Ordering::Relaxed);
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

/// A connection, and the deadline for the peer to identify itself.
struct Line {
    stream: mio::net::TcpStream,
    ends: Ends,
    question: Vec<u8>,
    asks_until: Option<Instant>,
}

/// The state of the lifeline thread.
struct Worker {
    poll: Poll,
    listener: mio::net::TcpListener,
    waker: mio::net::UdpSocket,
    lines: BTreeMap<usize, Line>,
    next: usize,
    kept_max: usize,
    /// Passes on connections for another part of the process.
    forwarder: Option<Forwarder>,
}

impl Worker {
    /// Returns the address it listens on, and the one that wakes it.
    fn listen(
        addr: SocketAddr,
        forwarder: Option<Forwarder>,
        kept_max: usize,
    ) -> io::Result<(Self, (SocketAddr, SocketAddr))> {
        let mut listener = mio::net::TcpListener::from_std(listener(addr)?);
        let waker = UdpSocket::from(mio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0).into())?);
        let mut waker = mio::net::UdpSocket::from_std(descriptors::raised(waker.into()).into());
        let (poll, addrs) = (Poll::new()?, (listener.local_addr()?, waker.local_addr()?));
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        poll.registry().register(&mut waker, WAKER, Interest::READABLE)?;
        Ok((Self { poll, listener, waker, lines: BTreeMap::new(), next: 0, kept_max, forwarder }, addrs))
    }

    fn run(mut self, known: &Known) {
        let mut events = Events::with_capacity(64);
        while !known.over.load(Ordering::Relaxed) {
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
                } else if self.lines.get_mut(&token.0).is_some_and(|line| line.turn(known).is_none()) {
                    self.lines.remove(&token.0);
                }
            }
            let now = now();
            self.lines.retain(|_, line| line.asks_until.is_none_or(|until| now < until));
            known.kept.store(self.lines.values().filter(|line| line.asks_until.is_none()).count(), Ordering::Relaxed);
        }
    }

    /// Passes on a connection for another part of the process. Returns `true` if it was passed on, `false` if its word
    /// is still incomplete, and `None` if it is not such a connection.
    fn forward(&mut self, line: usize) -> Option<bool> {
        let (forwarder, line) = (self.forwarder.as_ref()?, self.lines.get_mut(&line)?);
        if line.asks_until.is_none() || !line.question.is_empty() {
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
        loop {
            let (stream, observer) = match self.listener.accept() {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                // Out of file descriptors.
                Err(error) if error.kind() != io::ErrorKind::WouldBlock && self.make_room(known) => continue,
                Err(_) => return,
            };
            if self.lines.len() >= self.kept_max && !self.make_room(known) {
                continue;
            }
            let stream = descriptors::raised(std::net::TcpStream::from(stream).into());
            let mut stream = mio::net::TcpStream::from_std(stream.into());
            let Ok(kept) = keepalive::set((&stream).into()).and_then(|()| stream.local_addr()) else { continue };
            let token = self.next;
            if self.poll.registry().register(&mut stream, Token(token), Interest::READABLE).is_ok() {
                self.next += 1;
                let (ends, asks_until) = (Ends { observer, kept }, Some(now() + QUESTION_TIMEOUT));
                self.lines.insert(token, Line { stream, ends, question: Vec::new(), asks_until });
            }
        }
    }

    /// Ends the oldest lifeline whose link is gone. Returns whether there was one.
    fn make_room(&mut self, known: &Known) -> bool {
        known.refused.fetch_add(1, Ordering::Relaxed);
        let keys = known.keys();
        let question = |line: &Line| Keys::read_question(line.question.as_slice().try_into().ok()?);
        let oldest = self.lines.iter().find(|(_, line)| question(line).is_some_and(|asked| !keys.contains_key(&asked)));
        // With a reset: its holder may be alive, and an orderly end would say that this process is not.
        let reset = oldest.filter(|(_, line)| SockRef::from(&line.stream).set_linger(Some(Duration::ZERO)).is_ok());
        reset.map(|(token, _)| *token).and_then(|token| self.lines.remove(&token)).is_some()
    }
}

impl Line {
    /// Reads the available data. Returns `None` if the connection must be closed.
    fn turn(&mut self, known: &Known) -> Option<()> {
        let mut piece = [0; QUESTION_LEN];
        loop {
            match self.stream.read(&mut piece) {
                Ok(0) => return None,
                Ok(read) if self.asks_until.is_some() => self.question.extend_from_slice(&piece[..read]),
                // No data is ever sent on a lifeline.
                Ok(_) => return None,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Some(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return None,
            }
            if self.question.len() >= QUESTION_LEN {
                let question = Keys::read_question(self.question.as_slice().try_into().ok()?)?;
                let answer = *known.keys().get(&question)?;
                // The send buffer of a new connection has room for it.
                self.stream.write_all(&Keys::write_answer(&answer, self.ends)).ok()?;
                self.asks_until = None;
            }
        }
    }
}

#[cfg(test)]
mod tests;
