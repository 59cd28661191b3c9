//! Snapshots of any size, on a connection of their own.
//!
//! The sender announces the snapshot and its length. The receiver replies with the position to start from, so an
//! interrupted transfer continues where it stopped. The data follows, and then a hash of the whole snapshot. The
//! receiver installs the snapshot and confirms that.
#![deny(clippy::cast_possible_truncation)]

mod receiving;

use std::io::{self, SeekFrom};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::NodeId;
use cluster_manager::pool::internal::encoding::Checksum;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::transport::{CloseCode, stream_code};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use crate::encoding::{Choice, Format};
use crate::failed::{Failed, Unreadable};
use crate::fatal::Fatal;
use crate::group::Group;
use crate::wire;

pub(crate) use receiving::Receiver;

/// Time limit for opening the connection.
const CONNECT: Duration = Duration::from_secs(10);

/// A transfer fails if no byte gets through for this long. The next one continues it.
const STALLED: Duration = Duration::from_secs(30);

/// Bytes read and written at once. Files are read and written on another thread; for smaller pieces, waking that thread
/// takes longer than the work itself.
const PIECE: usize = 1024 * 1024;

/// Maximum length of the messages around the snapshot data. The longest contains the members of the group with their
/// metadata.
const FRAME_MAX: usize = 16 * 1024 * 1024;

/// Maximum length of a request, and so of a single entry. Larger data belongs in snapshots, or in a store beside the
/// log.
const REQUEST_MAX: usize = 1024 * 1024 * 1024;

/// What snapshot data must implement to be sent. `tokio::fs::File` and `Cursor<Vec<u8>>` do.
pub trait SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + AsyncSeek + Unpin + Send + 'static> SnapshotData for T {}

/// Announces a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer<V, M> {
    pub(crate) vote: V,
    pub(crate) meta: M,
    pub(crate) len: u64,
}

/// The receiver's answer: where to start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Begin<V> {
    /// At this byte.
    At(u64),
    /// Not at all: there is a higher vote, so another member leads.
    HigherVote(V),
    /// Not at all: the receiver has no place for the data. It has the bytes of [`End::Failed`].
    Failed(Fatal),
}

/// The outcome of a transfer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum End<V> {
    Installed(V),
    /// The hash does not match. The received data was discarded.
    Damaged,
    Failed(Fatal),
}

/// Why a snapshot was not installed.
#[derive(Debug)]
pub(crate) enum Unsent {
    /// The transfer did not begin.
    Unreachable(Failed),
    /// It broke off. The next one continues it.
    Broken(Failed),
    /// This node cannot read the data.
    Reading(io::Error),
    /// The receiver cannot store it.
    Refused(Fatal),
}

async fn write_frame(stream: &mut LinkStream, bytes: &[u8]) -> io::Result<()> {
    let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&len.to_le_bytes()).await?;
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn read_frame(stream: &mut LinkStream, max: usize) -> io::Result<Vec<u8>> {
    let len = stream.read_u32_le().await? as usize;
    if len > max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{len} bytes were announced, but at most {max} are allowed"),
        ));
    }
    let mut bytes = Vec::new();
    stream.take(len as u64).read_to_end(&mut bytes).await?;
    if bytes.len() < len { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes) }
}

async fn hear<T: DeserializeOwned>(stream: &mut LinkStream) -> Result<T, Failed> {
    Ok(wire::read(&read_frame(stream, FRAME_MAX).await?)?)
}

/// Makes an exchange on a new stream with the checksum, and again without it if the member runs 0.9.0.
pub(crate) async fn checked_if_known<T, F: Future<Output = Result<T, Failed>>>(
    checksum: Option<Checksum>,
    exchange: impl Fn(Option<Checksum>) -> F,
) -> Result<T, Failed> {
    match exchange(checksum).await {
        Err(Failed::Stream(error)) if checksum.is_some() && stream_code(&error) == Some(CloseCode::PROTOCOL) => {}
        outcome => return outcome,
    }
    exchange(None).await
}

/// Writes what a stream begins with.
async fn write_kind(stream: &mut LinkStream, kind: u8, checksum: Option<Checksum>) -> io::Result<()> {
    if let Some(checksum) = checksum {
        stream.write_u8(wire::CHECKED).await?;
        stream.write_u64_le(checksum.raw()).await?;
    }
    stream.write_u8(kind).await
}

/// Reads what a stream begins with.
pub(crate) async fn read_kind(stream: &mut LinkStream) -> io::Result<(u8, Option<Checksum>)> {
    match stream.read_u8().await? {
        wire::CHECKED => {
            let checksum = Checksum::from_raw(stream.read_u64_le().await?);
            Ok((stream.read_u8().await?, checksum))
        }
        kind => Ok((kind, None)),
    }
}

/// Sends a request that is too long for a message, and returns the reply.
pub(crate) async fn ask(mut stream: LinkStream, body: &[u8], checksum: Option<Checksum>) -> Result<Bytes, Failed> {
    write_kind(&mut stream, wire::REQUEST, checksum).await?;
    write_frame(&mut stream, body).await?;
    Ok(read_frame(&mut stream, FRAME_MAX).await?.into())
}

/// Reads a request that was sent by [`ask`].
pub(crate) async fn read_request(stream: &mut LinkStream) -> io::Result<Vec<u8>> {
    read_frame(stream, REQUEST_MAX).await
}

/// Sends the reply to such a request.
pub(crate) async fn reply(stream: &mut LinkStream, reply: &[u8]) -> Result<(), Failed> {
    write_frame(stream, reply).await?;
    Ok(stream.shutdown().await?)
}

/// Reads the next piece. At the end, the piece is shorter, or empty.
async fn fill(piece: &mut Vec<u8>, from: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    piece.clear();
    from.take(PIECE as u64).read_to_end(piece).await.map(drop)
}

/// Writes a whole piece. Fails if no byte gets through for too long.
async fn push(stream: &mut LinkStream, mut piece: &[u8]) -> io::Result<()> {
    while !piece.is_empty() {
        let written = tokio::time::timeout(STALLED, stream.write(piece)).await??;
        piece = &piece[written..];
    }
    Ok(())
}

/// Opens the connection, and announces a snapshot on it.
async fn announce<V: DeserializeOwned>(
    (group, node): (&Group, &NodeId),
    offer: &(impl Serialize + Sync),
    format: Format,
) -> Result<(LinkStream, Begin<V>), Failed> {
    let (offer, checksum) = format.write_checked(offer, Vec::new())?;
    let (offer, kind) = (&offer, if format == Format::Postcard { wire::SNAPSHOT } else { wire::SNAPSHOT_MESSAGE_PACK });
    let exchange = |checksum| async move {
        let mut stream = group.cluster()?.open_bulk(node, group.channel, CONNECT).await?;
        write_kind(&mut stream, kind, checksum).await?;
        write_frame(&mut stream, offer).await?;
        let begin = hear(&mut stream).await?;
        Ok((stream, begin))
    };
    checked_if_known(checksum, exchange).await
}

/// Why a write has failed. A receiver that stops reading has sent its reason first.
async fn unsent<V: DeserializeOwned>(stream: &mut LinkStream, error: io::Error) -> Result<End<V>, Failed> {
    if stream_code(&error).is_some()
        && let Ok(Ok(end)) = tokio::time::timeout(STALLED, hear(stream)).await
    {
        return Ok(end);
    }
    Err(error.into())
}

/// Sends a snapshot, and waits until it is installed. Returns the receiver's vote.
pub(crate) async fn send<V: Serialize + DeserializeOwned + Sync>(
    group: &Group,
    (node, choice): (&NodeId, &Choice),
    (vote, meta): (&V, &(impl Serialize + Sync)),
    data: &mut impl SnapshotData,
) -> Result<V, Unsent> {
    let (reading, broken) = (Unsent::Reading, Unsent::Broken);
    let ended = |end: Result<End<V>, Failed>| match end.map_err(broken)? {
        End::Installed(vote) => {
            group.traffic.note_snapshot_sent();
            Ok(vote)
        }
        End::Damaged => Err(broken(Unreadable::Changed.into())),
        End::Failed(fatal) => Err(Unsent::Refused(fatal)),
    };
    let len = data.seek(SeekFrom::End(0)).await.map_err(reading)?;
    data.rewind().await.map_err(reading)?;
    let offer = Offer { vote, meta, len };
    let (mut stream, begin) = loop {
        match announce((group, node), &offer, choice.format()).await {
            Ok(announced) => break announced,
            Err(failed) if !failed.is_of_the_format() => return Err(Unsent::Unreachable(failed)),
            Err(_) if choice.fall_back() => {}
            Err(failed) => return Err(Unsent::Unreachable(Failed::Types(failed.into()))),
        }
    };
    let start = match begin {
        Begin::At(start) if start <= len => start,
        Begin::At(start) => return Err(broken(Unreadable::Beyond { start, len }.into())),
        Begin::HigherVote(vote) => return Ok(vote),
        Begin::Failed(fatal) => return ended(Ok(End::Failed(fatal))),
    };
    tracing::info!(to = %node, len, start, "a snapshot is sent");
    let (began, mut hash, mut at) = (Instant::now(), blake3::Hasher::new(), 0);
    let (mut piece, mut next, mut data) = (Vec::with_capacity(PIECE), Vec::with_capacity(PIECE), data.take(len));
    fill(&mut piece, &mut data).await.map_err(reading)?;
    while at < len {
        if piece.is_empty() {
            return Err(reading(io::ErrorKind::UnexpectedEof.into()));
        }
        hash.update(&piece);
        // The part that the receiver already has is read as well, because the hash covers the whole snapshot.
        let known = usize::try_from(start.saturating_sub(at)).unwrap_or(usize::MAX).min(piece.len());
        let (sent, read) = tokio::join!(push(&mut stream, &piece[known..]), fill(&mut next, &mut data));
        if let Err(error) = sent {
            return ended(unsent(&mut stream, error).await);
        }
        read.map_err(reading)?;
        group.traffic.note_sent(piece.len() - known);
        at += piece.len() as u64;
        std::mem::swap(&mut piece, &mut next);
        if let Some(rate) = group.settings.snapshot_rate {
            let due = Duration::from_secs_f64(at.saturating_sub(start) as f64 / rate as f64);
            tokio::time::sleep_until(began + due).await;
        }
    }
    ended(match push(&mut stream, hash.finalize().as_bytes()).await.and(stream.flush().await) {
        // There is no time limit for the installation: as long as the link lives, so does the member.
        Ok(()) => hear(&mut stream).await,
        Err(error) => unsent(&mut stream, error).await,
    })
}

/// The wait before the next snapshot to a member that could not store the last one. Openraft would send it again at
/// once, from its first byte.
#[derive(Debug, Default)]
pub(crate) struct Pause(Option<(Instant, Duration)>);

impl Pause {
    const FIRST: Duration = Duration::from_secs(1);
    const LONGEST: Duration = Duration::from_secs(30);

    pub(crate) async fn over(&self) {
        if let Some((since, span)) = self.0 {
            tokio::time::sleep_until(since + span).await;
        }
    }

    pub(crate) fn note(&mut self, refused: bool) {
        let span = self.0.map_or(Self::FIRST, |(_, span)| Self::LONGEST.min(2 * span));
        self.0 = refused.then(|| (Instant::now(), span));
    }
}
