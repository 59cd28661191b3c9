//! Requests by key, probes, and the stream on which a shard is handed over. `docs/dev/wire.md` has the bytes.
#![deny(clippy::cast_possible_truncation)]

use std::io;
use std::time::Duration;

use cluster_manager::pool::link::LinkStream;
use cluster_manager::{Channel, Cluster, Encoding, Headers, MessageError, NodeId, StreamOptions, TypedRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// The most state that is passed with a shard.
pub(crate) const STATE_LEN_MAX: u64 = 256 * 1024 * 1024;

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

/// Carries the [`RequestId`] of a request, or the [`Purpose`] of a stream.
const HEADER: &str = "cluster-shards";

/// Marks a request if one like it has failed.
const SUSPECT_HEADER: &str = "cluster-shards-suspect";

/// Enough for thousands of edges.
const PROBE_REPLY_LEN_MAX: u64 = 1024 * 1024;

pub(crate) fn header(value: &impl Serialize) -> Headers {
    let mut headers = Headers::new();
    let bytes = postcard::to_vec(value).expect("it is made of numbers");
    headers.insert(HEADER, bytes).expect("it is short");
    headers
}

/// Later fields are skipped.
pub(crate) fn read_header<T: DeserializeOwned>(headers: &Headers) -> Option<T> {
    postcard::from_bytes(headers.get(HEADER)?).ok()
}

/// The header of a request that a shard's handler makes. Later requests have higher ids, as far as clocks tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RequestId {
    pub(crate) unix_ms: u64,
    pub(crate) unique: u64,
}

/// Stands for requests that are alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Suspect(pub(crate) u64);

impl Suspect {
    pub(crate) fn mark(self, headers: &mut Headers) {
        headers.insert(SUSPECT_HEADER, self.0.to_le_bytes()).expect("it is short");
    }

    pub(crate) fn of(headers: &Headers) -> Option<Self> {
        Some(Self(u64::from_le_bytes(*headers.get(SUSPECT_HEADER)?.first_chunk()?)))
    }
}

/// A request that a handler waits for, and where it was sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Edge {
    pub(crate) id: RequestId,
    pub(crate) node: String,
    pub(crate) channel: u16,
    pub(crate) shard: u32,
}

/// The header of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// An [`Offer`] follows. An urgent one does not wait until the load can begin. `failures` counts the failed loads
    /// of its state.
    Offer { is_urgent: bool, failures: u8 },
    /// Asks whether a shard is served. The reply is an [`Answer`].
    Locate(Routed<()>),
    /// Asks what a request waits behind. The reply is a list of [`Edge`]s.
    Trace { shard: u32, id: RequestId },
}

#[derive(Debug)]
pub(crate) enum ProbeError {
    NotOpened(MessageError),
    Timeout,
    /// The stream ended without a reply: the member has dropped it, or its link has closed.
    Unanswered,
}

pub(crate) async fn probe<T: DeserializeOwned>(
    cluster: &Cluster,
    to: &NodeId,
    channel: Channel,
    purpose: &Purpose,
    limit: Duration,
) -> Result<T, ProbeError> {
    let opened = cluster.open_stream(to, channel, StreamOptions::new(limit).with_headers(header(purpose))).await;
    let mut stream = opened.map_err(ProbeError::NotOpened)?;
    let exchange = async {
        // The reply may be there even if the other side has stopped reading.
        let _ = stream.shutdown().await;
        let mut reply = Vec::new();
        stream.take(PROBE_REPLY_LEN_MAX).read_to_end(&mut reply).await.ok()?;
        postcard::from_bytes(&reply).ok()
    };
    timeout(limit, exchange).await.map_err(|_elapsed| ProbeError::Timeout)?.ok_or(ProbeError::Unanswered)
}

pub(crate) async fn answer_probe(mut stream: LinkStream, reply: impl Serialize) -> io::Result<()> {
    stream.write_all(&postcard::to_vec(&reply).map_err(io::Error::other)?).await?;
    stream.shutdown().await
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
    fn encode(self) -> Vec<u8> {
        [&self.fingerprint[..], &self.shard.to_le_bytes(), &self.token.to_le_bytes()].concat()
    }

    pub(crate) async fn make(self, stream: &mut LinkStream) -> io::Result<()> {
        stream.write_all(&self.encode()).await?;
        stream.flush().await?;
        stream.read_u8().await.map(drop)
    }

    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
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

pub(crate) async fn read_state(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let is_passed = stream.read_u8().await? != 0;
    let mut state = Vec::new();
    if stream.take(STATE_LEN_MAX + 1).read_to_end(&mut state).await? as u64 > STATE_LEN_MAX {
        return Err(io::Error::other(format!("the state is longer than {STATE_LEN_MAX} bytes")));
    }
    Ok(is_passed.then_some(state))
}

/// The check of the fuzzer and of its test. The first byte says what the rest is read as. Returns whether that is
/// accepted.
#[must_use]
pub fn check_wire(bytes: &[u8]) -> bool {
    fn is_stable<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> bool {
        let again = |bytes: &[u8]| postcard::to_vec(&postcard::from_bytes::<T>(bytes).ok()?).ok();
        again(bytes).inspect(|written| assert_eq!(again(written).as_ref(), Some(written))).is_some()
    }
    match bytes {
        [0, rest @ ..] => is_stable::<Purpose>(rest),
        [1, rest @ ..] => is_stable::<RequestId>(rest),
        [2, rest @ ..] => is_stable::<Vec<Edge>>(rest),
        [3, rest @ ..] => is_stable::<Answer<()>>(rest),
        [_, rest @ ..] => {
            let mut unread = rest;
            let hand_over = async { io::Result::Ok((Offer::read(&mut unread).await?, read_state(&mut unread).await?)) };
            let Some(Ok((offer, state))) = futures_util::FutureExt::now_or_never(hand_over) else { return false };
            assert!(rest.starts_with(&offer.encode()) && rest.ends_with(&state.unwrap_or_default()));
            true
        }
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values follow from `docs/dev/wire.md`: 300 is the varint `ac 02`.
    #[test]
    fn headers_and_probes_have_the_bytes_of_0_9_0() {
        let id = RequestId { unix_ms: 300, unique: 5 };
        assert_eq!(header(&id).get("cluster-shards").unwrap(), b"\xac\x02\x05");
        let mut marked = Headers::new();
        Suspect(0x0102).mark(&mut marked);
        assert_eq!(marked.get("cluster-shards-suspect").unwrap(), b"\x02\x01\0\0\0\0\0\0");
        let routed = Routed { fingerprint: *b"12345678", shard: 7, is_rescue: true, request: () };
        for (purpose, bytes) in [
            (Purpose::Offer { is_urgent: true, failures: 3 }, &b"\x00\x01\x03"[..]),
            (Purpose::Locate(routed), b"\x0112345678\x07\x01"),
            (Purpose::Trace { shard: 7, id }, b"\x02\x07\xac\x02\x05"),
        ] {
            assert_eq!(header(&purpose).get("cluster-shards").unwrap(), bytes);
        }
        let edges = vec![Edge { id, node: "n".into(), channel: 9, shard: 7 }];
        assert_eq!(postcard::to_vec(&edges).unwrap(), b"\x01\xac\x02\x05\x01n\x09\x07");
    }

    fn assert_recorded<T: Serialize + DeserializeOwned>(value: &T, bytes: &[u8]) {
        assert_eq!(postcard::to_vec(value).unwrap(), bytes);
        assert_eq!(postcard::to_vec(&postcard::from_bytes::<T>(bytes).unwrap()).unwrap(), bytes);
    }

    #[test]
    fn requests_and_answers_have_the_bytes_of_0_9_0() {
        let routed = Routed { fingerprint: *b"12345678", shard: 300, is_rescue: false, request: 9_u8 };
        assert_recorded(&routed, b"12345678\xac\x02\x00\x09");
        assert_recorded(&Answer::Done(9_u8), b"\x00\x09");
        assert_recorded(&Answer::<u8>::Elsewhere(None), b"\x01\x00");
        assert_recorded(&Answer::<u8>::Elsewhere(Some("n".into())), b"\x01\x01\x01n");
    }

    /// A self-describing encoding also sends the names.
    #[test]
    fn requests_and_answers_have_the_names_of_0_9_0() {
        let routed = Routed { fingerprint: [0; 8], shard: 7, is_rescue: false, request: 9 };
        let answers = [Answer::Done(9), Answer::Elsewhere(None)];
        assert_eq!(
            serde_json::to_string(&(routed, answers)).unwrap(),
            r#"[{"fingerprint":[0,0,0,0,0,0,0,0],"shard":7,"is_rescue":false,"request":9},[{"Done":9},{"Elsewhere":null}]]"#
        );
    }

    #[tokio::test]
    async fn a_hand_over_has_the_bytes_of_0_9_0() {
        let offered = b"12345678\x07\0\0\0\x2c\x01\0\0\0\0\0\0";
        assert_eq!(Offer { fingerprint: *b"12345678", shard: 7, token: 300 }.encode(), offered);
        assert_eq!(Offer::read(&mut offered.as_slice()).await.unwrap().encode(), offered);
        assert_eq!(read_state(&mut b"\x01state".as_slice()).await.unwrap(), Some(b"state".to_vec()));
        assert_eq!(read_state(&mut b"\x00".as_slice()).await.unwrap(), None);
    }

    #[test]
    fn damaged_headers_and_hand_overs_are_read_or_refused() {
        outside_tools::check_parser("shards", check_wire);
    }
}
