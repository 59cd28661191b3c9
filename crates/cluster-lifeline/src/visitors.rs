//! Connections to the lifeline port that are meant for another part of this process. They begin with a different word,
//! and are passed on unread. The lifeline thread has its own file descriptor table, so the kernel transfers each
//! connection from one table to the other.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use tokio::io::Interest;

/// The first eight bytes of such a connection.
pub type Magic = [u8; 8];

/// Receives the connections that are meant for another part of this process.
/// [`Acceptor::listen_with_visitors`](crate::Acceptor::listen_with_visitors) has an example.
#[derive(Debug)]
pub struct Visitors(tokio::net::UnixDatagram);

/// The sending side, before it is moved to the thread with its own table.
#[derive(Debug)]
pub(crate) struct Way(Arc<UnixDatagram>, Magic);

/// The sending side on that thread.
#[derive(Debug)]
pub(crate) struct Forwarder {
    way: UnixDatagram,
    pub(crate) word: Magic,
}

impl Visitors {
    /// Returns the receiving and the sending side. Must be called within a tokio runtime.
    pub(crate) fn new(word: Magic) -> io::Result<(Self, Way)> {
        let (here, there) = UnixDatagram::pair()?;
        here.set_nonblocking(true)?;
        there.set_nonblocking(true)?;
        Ok((Self(tokio::net::UnixDatagram::from_std(here)?), Way(Arc::new(there), word)))
    }

    /// Waits for the next connection. Its word has not been read yet. Waits forever once the keeper is gone.
    ///
    /// # Errors
    /// The error of the operating system, for example if no file descriptor is free.
    ///
    /// # Cancel safety
    /// Safe: no connection is lost.
    pub async fn next(&self) -> io::Result<TcpStream> {
        self.0.async_io(Interest::READABLE, || self.take()).await
    }

    fn take(&self) -> io::Result<TcpStream> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut files = RecvAncillaryBuffer::new(&mut space);
        recvmsg(&self.0, &mut [IoSliceMut::new(&mut [0])], &mut files, RecvFlags::CMSG_CLOEXEC)?;
        let file = files.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        file.map(TcpStream::from)
            .ok_or_else(|| io::Error::other("a connection was lost while being passed between threads"))
    }
}

impl Way {
    /// A second reference for the thread that uses it. The original is dropped once that thread has its own descriptor.
    pub(crate) fn shared(&self) -> Self {
        Self(Arc::clone(&self.0), self.1)
    }

    /// The descriptor that must stay open in the thread's own table.
    pub(crate) fn number(&self) -> Option<i32> {
        Some(self.0.as_raw_fd())
    }

    /// Duplicates the descriptor for the current thread.
    pub(crate) fn enter(self) -> io::Result<Forwarder> {
        Ok(Forwarder { way: crate::descriptors::raised(self.0.try_clone()?.into()).into(), word: self.1 })
    }
}

impl Forwarder {
    /// Passes a connection on. If the queue is full, the connection is closed.
    pub(crate) fn forward(&self, stream: &mio::net::TcpStream) {
        let files = [stream.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut message = SendAncillaryBuffer::new(&mut space);
        if message.push(SendAncillaryMessage::ScmRights(&files)) {
            let _ = sendmsg(&self.way, &[IoSlice::new(&[0])], &mut message, SendFlags::empty());
        }
    }
}
