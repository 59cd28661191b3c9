//! Requests by key, and the stream on which a shard is handed over. `docs/wire.md` has the bytes.

use std::io;
use std::time::Duration;

use cluster_manager::{Channel, Encoding, LinkStream, TypedRequest};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// The most state that is passed with a shard.
const STATE_LEN_MAX: u64 = 256 * 1024 * 1024;

/// State is written in pieces, to tell a slow receiver from one that hangs.
const CHUNK_LEN: usize = 64 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Routed<R> {
    pub(crate) fingerprint: [u8; 8],
    pub(crate) shard: u32,
    pub(crate) is_rescue: bool,
    pub(crate) request: R,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer<T> {
    Done(T),
    /// The request was not handled. The receiver may know a better member to ask.
    Elsewhere(Option<String>),
}

impl<R: TypedRequest> TypedRequest for Routed<R> {
    const CHANNEL: Channel = R::CHANNEL;
    const ENCODING: Encoding = R::ENCODING;
    type Reply = Answer<R::Reply>;

    fn name() -> &'static str {
        R::name()
    }
}

/// Begins a hand-over. The receiver confirms it once it waits for the shard's lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    pub(crate) fingerprint: [u8; 8],
    pub(crate) shard: u32,
    /// That of the term that is about to end.
    pub(crate) token: u64,
}

impl Offer {
    pub(crate) async fn make(self, stream: &mut LinkStream) -> io::Result<()> {
        stream
            .write_all(&[&self.fingerprint[..], &self.shard.to_le_bytes(), &self.token.to_le_bytes()].concat())
            .await?;
        stream.flush().await?;
        stream.read_u8().await.map(drop)
    }

    pub(crate) async fn read(stream: &mut LinkStream) -> io::Result<Self> {
        let fingerprint = stream.read_u64_le().await?.to_le_bytes();
        Ok(Self { fingerprint, shard: stream.read_u32_le().await?, token: stream.read_u64_le().await? })
    }
}

pub(crate) async fn confirm(stream: &mut LinkStream) -> io::Result<()> {
    stream.write_u8(1).await?;
    stream.flush().await
}

/// Returns when the receiver has it, or has taken nothing for `patience`.
pub(crate) async fn send_state(stream: &mut LinkStream, state: Option<&[u8]>, patience: Duration) -> io::Result<()> {
    timeout(patience, stream.write_u8(state.is_some().into())).await??;
    for chunk in state.unwrap_or_default().chunks(CHUNK_LEN) {
        timeout(patience, stream.write_all(chunk)).await??;
    }
    timeout(patience, stream.shutdown()).await??;
    timeout(patience, stream.read_u8()).await?.map(drop)
}

pub(crate) async fn read_state(stream: &mut LinkStream) -> io::Result<Option<Vec<u8>>> {
    let is_passed = stream.read_u8().await? != 0;
    let mut state = Vec::new();
    if stream.take(STATE_LEN_MAX + 1).read_to_end(&mut state).await? as u64 > STATE_LEN_MAX {
        return Err(io::Error::other(format!("the state is longer than {STATE_LEN_MAX} bytes")));
    }
    Ok(is_passed.then_some(state))
}
