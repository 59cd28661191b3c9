//! The limit of what the others could reach: TCP, and AES-256-GCM in place. Each byte is copied once before it is sealed,
//! and is opened where it was received. The key and the nonce are fixed, which only a benchmark may do.

use std::net::SocketAddr;
use std::sync::Mutex;

use anyhow::{Result, anyhow};
use async_trait::async_trait;
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::{CHUNK, CHUNK_LEN, Caller};
use crate::ends::Role;

/// What a record asks of its receiver: nothing, its payload, or as many chunks as its payload says.
const TAKE: u8 = 0;
const ECHO: u8 = 1;
const DOWNLOAD: u8 = 2;

/// A record's kind, and the length of the rest.
const HEAD_LEN: usize = 5;

struct Connection {
    stream: BufReader<TcpStream>,
    key: LessSafeKey,
    sending: Vec<u8>,
    received: Vec<u8>,
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

impl Connection {
    fn new(stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[1; 32]).map_err(|error| anyhow!("{error}"))?);
        Ok(Self { stream: BufReader::new(stream), key, sending: Vec::new(), received: Vec::new() })
    }

    /// Sends one record with so many copies of the body.
    async fn send(&mut self, kind: u8, body: &[u8], copies: usize) -> Result<()> {
        self.sending.clear();
        self.sending.push(kind);
        self.sending.extend(u32::try_from(body.len() * copies + AES_256_GCM.tag_len())?.to_be_bytes());
        for _ in 0..copies {
            self.sending.extend_from_slice(body);
        }
        let tag = self.key.seal_in_place_separate_tag(nonce(), Aad::empty(), &mut self.sending[HEAD_LEN..]);
        self.sending.extend_from_slice(tag.map_err(|error| anyhow!("{error}"))?.as_ref());
        Ok(self.stream.write_all(&self.sending).await?)
    }

    /// Returns the kind of the next record. Its payload is then the front of `received`, and has the length returned.
    async fn receive(&mut self) -> Result<(u8, usize)> {
        let kind = self.stream.read_u8().await?;
        let len = self.stream.read_u32().await? as usize;
        self.received.resize(len.max(self.received.len()), 0);
        self.stream.read_exact(&mut self.received[..len]).await?;
        let payload = self.key.open_in_place(nonce(), Aad::empty(), &mut self.received[..len]);
        Ok((kind, payload.map_err(|error| anyhow!("{error}"))?.len()))
    }

    async fn serve(mut self) -> Result<()> {
        loop {
            match self.receive().await? {
                (ECHO, len) => {
                    let received = std::mem::take(&mut self.received);
                    self.send(TAKE, &received[..len], 1).await?;
                    self.received = received;
                }
                (DOWNLOAD, len) => {
                    for _ in 0..u64::from_be_bytes(self.received[..len].try_into()?) {
                        self.send(TAKE, &CHUNK, 1).await?;
                    }
                }
                _ => {}
            }
        }
    }
}

pub(super) async fn serve(port: u16) -> Result<JoinSet<Result<()>>> {
    let listener = TcpListener::bind(Role::Server.at(port)).await?;
    Ok(JoinSet::from_iter([async move {
        let mut connections = JoinSet::new();
        loop {
            connections.spawn(Connection::new(listener.accept().await?.0)?.serve());
        }
    }]))
}

/// Has a connection for each call in flight.
pub(super) struct Pool {
    server: SocketAddr,
    idle: Mutex<Vec<Connection>>,
}

impl Pool {
    pub(super) fn new(port: u16) -> Self {
        Self { server: Role::Server.at(port), idle: Mutex::default() }
    }

    async fn take(&self) -> Result<Connection> {
        if let Some(idle) = self.idle.lock().expect("nothing has panicked").pop() {
            return Ok(idle);
        }
        Connection::new(TcpStream::connect(self.server).await?)
    }

    fn put_back(&self, connection: Connection) {
        self.idle.lock().expect("nothing has panicked").push(connection);
    }
}

#[async_trait]
impl Caller for Pool {
    async fn echo(&self, body: Bytes) -> Result<Bytes> {
        let mut connection = self.take().await?;
        connection.send(ECHO, &body, 1).await?;
        let (_, len) = connection.receive().await?;
        self.put_back(connection);
        // A caller that needs its own copy would pay more.
        Ok(body.slice(..len))
    }

    async fn send(&self, body: Bytes, count: usize) -> Result<()> {
        let mut connection = self.take().await?;
        let per_record = CHUNK_LEN.div_ceil(body.len());
        for sent in (0..count).step_by(per_record) {
            connection.send(TAKE, &body, per_record.min(count - sent)).await?;
        }
        connection.send(ECHO, &[], 1).await?;
        connection.receive().await?;
        self.put_back(connection);
        Ok(())
    }

    async fn transfer(&self, sender: Role, chunks: usize) -> Result<()> {
        if sender == Role::Caller {
            return self.send(Bytes::from_static(&CHUNK), chunks).await;
        }
        let mut connection = self.take().await?;
        connection.send(DOWNLOAD, &(chunks as u64).to_be_bytes(), 1).await?;
        for _ in 0..chunks {
            connection.receive().await?;
        }
        self.put_back(connection);
        Ok(())
    }
}
