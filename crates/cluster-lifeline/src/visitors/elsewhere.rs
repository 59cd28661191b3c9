//! Visitors on systems where all threads share one file descriptor table: connections are passed on directly.

use std::io;
use std::net::TcpStream;

use socket2::SockRef;
use tokio::sync::{Mutex, mpsc};

/// The first eight bytes of such a connection.
pub type Magic = [u8; 8];

/// Maximum number of connections that wait to be received. Further ones are closed.
const WAITING_MAX: usize = 64;

/// Receives the connections that are meant for another part of this process.
/// [`Acceptor::listen_with_visitors`](crate::Acceptor::listen_with_visitors) has an example.
#[derive(Debug)]
pub struct Visitors(Mutex<mpsc::Receiver<TcpStream>>);

/// The sending side.
#[derive(Debug, Clone)]
pub(crate) struct Way(mpsc::Sender<TcpStream>, Magic);

/// The sending side on the lifeline thread.
#[derive(Debug)]
pub(crate) struct Forwarder {
    way: mpsc::Sender<TcpStream>,
    pub(crate) word: Magic,
}

impl Visitors {
    pub(crate) fn new(word: Magic) -> io::Result<(Self, Way)> {
        let (way, visitors) = mpsc::channel(WAITING_MAX);
        Ok((Self(Mutex::new(visitors)), Way(way, word)))
    }

    /// Waits for the next connection. Its word has not been read yet. Waits forever once the keeper is gone.
    ///
    /// # Errors
    /// None on this system.
    ///
    /// # Cancel safety
    /// Safe: no connection is lost.
    pub async fn next(&self) -> io::Result<TcpStream> {
        match self.0.lock().await.recv().await {
            Some(stream) => Ok(stream),
            None => std::future::pending().await,
        }
    }
}

impl Way {
    pub(crate) fn shared(&self) -> Self {
        self.clone()
    }

    pub(crate) const fn number(&self) -> Option<i32> {
        None
    }

    pub(crate) fn enter(self) -> io::Result<Forwarder> {
        Ok(Forwarder { way: self.0, word: self.1 })
    }
}

impl Forwarder {
    /// Passes a connection on. If the queue is full, the connection is closed.
    pub(crate) fn forward(&self, stream: &mio::net::TcpStream) {
        if let Ok(stream) = SockRef::from(stream).try_clone() {
            let _ = self.way.try_send(stream.into());
        }
    }
}
