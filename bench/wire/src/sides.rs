//! What is compared. Each side has a server, and a caller that can apply every load.

mod client;
mod grpc;
mod links;
mod sealed;
mod tls;

use std::any::Any;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use clap::ValueEnum;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::ends::Role;

/// A transfer is written and read in parts of this length.
pub(crate) const CHUNK_LEN: usize = 256 * 1024;
static CHUNK: [u8; CHUNK_LEN] = [7; CHUNK_LEN];

const LARGE_FRAME_LEN: u32 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Side {
    /// A complete node with its defaults.
    Links,
    /// The same, but a client sends the echoes.
    Client,
    /// A node with `cluster-grpc`.
    Grpc,
    /// tonic over mutual TLS.
    Tonic,
    /// The same with frames of 1 MiB instead of 16 KiB.
    LargeFrames,
    /// Mutual TLS over TCP, with a connection for each call in flight.
    Rustls,
    /// The same with records that are sealed in place, which is the limit.
    Sealed,
}

#[async_trait]
pub(crate) trait Caller: Send + Sync {
    async fn echo(&self, body: Bytes) -> Result<Bytes>;

    /// Sends one-way messages, and returns once the server has all.
    async fn send(&self, body: Bytes, count: usize) -> Result<()>;

    /// Sends the items of one streaming call, and returns once the server has all. Only links have another way to send
    /// messages.
    async fn stream(&self, item: Bytes, count: usize) -> Result<()> {
        self.send(item, count).await
    }

    /// Returns once the receiver has all.
    async fn transfer(&self, sender: Role, chunks: usize) -> Result<()>;
}

/// Writes the certificates of all sides.
pub(crate) fn prepare(dir: &Path) -> Result<()> {
    links::prepare(dir).and_then(|()| tls::prepare(dir))
}

impl Side {
    /// Serves until the result is dropped.
    pub(crate) async fn serve(self, port: u16, dir: &Path) -> Result<Box<dyn Any>> {
        Ok(match self {
            Self::Links | Self::Client | Self::Grpc => Box::new(links::serve(port, dir).await?),
            Self::Tonic => Box::new(grpc::serve(port, dir, None)?),
            Self::LargeFrames => Box::new(grpc::serve(port, dir, Some(LARGE_FRAME_LEN))?),
            Self::Rustls => Box::new(tls::serve(port, dir).await?),
            Self::Sealed => Box::new(sealed::serve(port).await?),
        })
    }

    pub(crate) async fn connect(self, port: u16, dir: &Path) -> Result<Arc<dyn Caller>> {
        Ok(match self {
            Self::Links => Arc::new(links::connect(port, dir).await?),
            Self::Client => Arc::new(client::connect(port, dir).await?),
            Self::Grpc => Arc::new(grpc::over_links(links::connect(port, dir).await?)),
            Self::Tonic => Arc::new(grpc::connect(port, dir, None).await?),
            Self::LargeFrames => Arc::new(grpc::connect(port, dir, Some(LARGE_FRAME_LEN)).await?),
            Self::Rustls => Arc::new(tls::Pool::new(port, dir)?),
            Self::Sealed => Arc::new(sealed::Pool::new(port)),
        })
    }
}

async fn write_chunks(to: &mut (impl AsyncWrite + Unpin), chunks: usize) -> Result<()> {
    for _ in 0..chunks {
        to.write_all(&CHUNK).await?;
    }
    Ok(to.flush().await?)
}

async fn read_chunks(from: &mut (impl AsyncRead + Unpin), chunks: usize) -> Result<()> {
    let mut buffer = vec![0; CHUNK_LEN];
    for _ in 0..chunks {
        from.read_exact(&mut buffer).await?;
    }
    Ok(())
}

/// The caller's part of a transfer over a stream of bytes. It first says who sends how much.
async fn call_transfer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), sender: Role, chunks: usize) -> Result<()> {
    stream.write_all(&[&[sender as u8][..], &(chunks as u64).to_be_bytes()].concat()).await?;
    stream.flush().await?;
    if sender == Role::Server {
        return read_chunks(stream, chunks).await;
    }
    write_chunks(stream, chunks).await?;
    Ok(stream.read_u8().await.map(drop)?)
}

async fn serve_transfer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<()> {
    let (sender, chunks) = (stream.read_u8().await?, stream.read_u64().await? as usize);
    if sender == Role::Server as u8 {
        return write_chunks(stream, chunks).await;
    }
    read_chunks(stream, chunks).await?;
    stream.write_u8(0).await?;
    Ok(stream.flush().await?)
}
