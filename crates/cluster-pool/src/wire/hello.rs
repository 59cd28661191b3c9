//! The hello: what both sides tell each other first, on the first stream that the server opens. The server begins.
//!
//! ```text
//! server                         client
//!   | -- hello ------------------> |   the client knows who answered and may go away
//!   | <------------------ hello -- |   the server knows who called and for what
//!   | -- welcome or refusal -----> |   the link is up, or the reason why not
//! ```
//!
//! This is where nodes of different versions meet. The range of protocol versions always comes first, so that two nodes
//! without a common version can say so. Unknown fields after the known ones are skipped, and so are up to eight frames
//! of unknown kinds. A peer older than 0.9.0 is refused, and told so, whichever side has dialled.
//!
//! Here *server* and *client* mean the side that accepts and the side that dials. The field `Hello::client` means
//! something else: a process that calls members without being one.

// On the client, a TLS connect returns before the server has checked the client's certificate. So a link is up, and
// the back-off reset, only after the welcome.
//
// `docs/dev/wire.md` specifies the bytes. Nothing in a hello is believed before its names have been checked against
// the peer's certificate, and every wait for the peer has a timeout. A new `Refusal` needs a code in `codec`; a peer
// that does not know the code reads `Refusal::Other` with its text.
//
// The accepting pool only logs a `HelloError`. On the dialling side it fails the dial, except that `WrongNode` first
// makes the pool try the peer's second address. A `Peer` counts each as a failure for its circuit breaker, except
// `Full` and a connection that was `GivenUp`. `cluster-manager` matches on the variants to explain a failed join.

mod codec;
mod fields;
mod limit;

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use cluster_identity::Role;
use cluster_transport::{CloseCode, Connection, ConnectionError, LinkClass, RecvHalf, SendHalf};
use cluster_types::{Blame, Blamed, Facts, FactsError, Incarnation, Life, NodeId};

use super::frame::{Frame, FrameError, note_end, read_frame, write_frame};
pub use fields::Hello;
pub use limit::ConnectionLimit;

/// The lowest protocol version supported, which is that of 0.9.0.
pub(crate) const PROTOCOL_MIN: u16 = 1;
/// The highest protocol version supported.
pub(crate) const PROTOCOL_MAX: u16 = 2;
/// The first protocol version in which a stream may begin on the request lane.
pub(crate) const PROTOCOL_OF_LANE_STREAMS: u16 = 2;

/// How long each side waits for the other: several round trips on the slowest path, with a loss or two.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a refused peer has to read the reason, which closing at once could overtake.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// What a peer older than 0.9.0 is told, and prints.
const TOO_OLD_NOTICE: &str = "this process is too old for the peer, and must be upgraded to 0.9.0 first";

/// The longest hello, in bytes: many times the length of 64-byte names and a refusal's text.
const HELLO_LEN_MAX: usize = 2_048;

/// How many frames of unknown kinds may precede the expected one. A later version may send one or two.
const SKIPPED_MAX: usize = 8;

const KIND_HELLO: u16 = 1;
const KIND_WELCOME: u16 = 2;
const KIND_REFUSAL: u16 = 3;

/// Why a server rejects a peer whose certificate is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The server is about to shut down.
    Draining,
    /// Another live process has the peer's name.
    NameTaken {
        /// The address of that process.
        holder: SocketAddr,
    },
    /// The server has its maximum number of connections, and all are in use.
    Full {
        /// The limit of the pool that was reached, or `None` for one of the application's own.
        limit: Option<ConnectionLimit>,
    },
    /// The clocks of the two sides disagree. Holds the explanation.
    Clock(String),
    /// Any other reason, as text.
    Other(String),
}

/// Decides whether a peer that has said hello becomes a link.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Admission: Send + Sync + std::fmt::Debug {
    /// Decides on a hello. Takes at most [`HELLO_TIMEOUT`], which is how long the peer waits for the answer.
    async fn admit(&self, hello: &Hello, class: LinkClass) -> Result<(), Refusal>;
}

/// Admits every member and every client whose certificate is valid.
#[derive(Debug, Clone, Copy, Default)]
pub struct AdmitAll;

#[async_trait]
impl Admission for AdmitAll {
    async fn admit(&self, _hello: &Hello, _class: LinkClass) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Why a connection did not become a link.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HelloError {
    /// The peer sent nothing in time. Safe to retry.
    #[error("the peer opened a connection and sent nothing for {HELLO_TIMEOUT:?}")]
    Silent,
    /// The connection ended during the hello. Safe to retry.
    #[error("the connection ended during the handshake")]
    Connection(#[from] ConnectionError),
    /// The peer did not send a valid hello.
    #[error("the peer's handshake message cannot be read")]
    Frame(#[from] FrameError),
    /// The facts in the peer's hello are invalid.
    #[error("the capabilities in the peer's handshake cannot be decoded")]
    Facts(#[from] FactsError),
    /// The peer runs a version older than 0.9.0. It is refused until it has been upgraded.
    #[error("the peer runs a version older than 0.9.0, and must be upgraded to 0.9.0 first")]
    TooOld,
    /// The two sides have no common protocol version.
    #[error("the peer speaks protocol {theirs_min} to {theirs_max}, this node {PROTOCOL_MIN} to {PROTOCOL_MAX}")]
    Incompatible {
        /// The peer's lowest version.
        theirs_min: u16,
        /// The peer's highest version.
        theirs_max: u16,
    },
    /// The name in the hello differs from that in the certificate.
    #[error("the peer says it is {claimed}, its certificate says {certified}")]
    NotItself {
        /// The name in the hello.
        claimed: String,
        /// The identity in the certificate.
        certified: String,
    },
    /// Another node answered at the dialled address.
    #[error("{found} answered where {wanted} was dialled")]
    WrongNode {
        /// The node that was dialled.
        wanted: NodeId,
        /// The node that answered.
        found: NodeId,
    },
    /// A client asked for a control link, which only members have.
    #[error("{client} is a client: only members have control links")]
    NoMember {
        /// The client.
        client: String,
    },
    /// This node dialled itself.
    #[error("the address dialled is this node's own")]
    Myself,
    /// Another live process has this node's name.
    #[error("another live process at {holder} has this node's name: choose another name, or stop that process first")]
    NameTaken {
        /// The address of that process.
        holder: SocketAddr,
    },
    /// The peer is shutting down. Safe to retry elsewhere.
    #[error("the peer is shutting down")]
    Draining,
    /// The peer has its maximum number of connections, and all are in use. Safe to retry later.
    #[error("the peer has reached its connection limit{}", limit::in_words(*.limit))]
    Full {
        /// The limit of its pool that was reached, or `None` for one of its application's own.
        limit: Option<ConnectionLimit>,
    },
    /// The clocks of the two sides disagree.
    #[error("refused: {reason}")]
    Clock {
        /// Which clocks differ, and by how much.
        reason: String,
    },
    /// One side refused, for the given reason.
    #[error("refused: {reason}")]
    Refused {
        /// The reason.
        reason: String,
    },
}

impl From<Refusal> for HelloError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Draining => Self::Draining,
            Refusal::NameTaken { holder } => Self::NameTaken { holder },
            Refusal::Full { limit } => Self::Full { limit },
            Refusal::Clock(reason) => Self::Clock { reason },
            Refusal::Other(reason) => Self::Refused { reason },
        }
    }
}

impl From<&HelloError> for Refusal {
    fn from(error: &HelloError) -> Self {
        match error {
            HelloError::Draining => Self::Draining,
            HelloError::NameTaken { holder } => Self::NameTaken { holder: *holder },
            HelloError::Full { limit } => Self::Full { limit: *limit },
            HelloError::Clock { reason } => Self::Clock(reason.clone()),
            HelloError::Refused { reason } => Self::Other(reason.clone()),
            HelloError::TooOld => Self::Other(TOO_OLD_NOTICE.to_owned()),
            other => Self::Other(other.to_string()),
        }
    }
}

impl Blamed for HelloError {
    fn blame(&self) -> Blame {
        match self {
            Self::Silent | Self::Connection(_) | Self::WrongNode { .. } | Self::Draining | Self::Full { .. } => {
                Blame::EnvironmentFailed
            }
            Self::Frame(e) => e.blame(),
            Self::TooOld | Self::Incompatible { .. } => Blame::PeerIncompatible,
            Self::NotItself { .. } | Self::NoMember { .. } | Self::Facts(_) => Blame::PeerMisbehaved,
            Self::Myself | Self::NameTaken { .. } | Self::Clock { .. } | Self::Refused { .. } => Blame::CallerMisused,
        }
    }
}

/// A peer's hello that agrees with its certificate.
struct Heard {
    hello: Hello,
    class: LinkClass,
    /// This is no error yet, because such a peer may still be asked who it is.
    is_too_old: bool,
}

impl Heard {
    fn decode(frame: &Frame, connection: &dyn Connection) -> Result<Self, HelloError> {
        if frame.kind != KIND_HELLO {
            return Err(FrameError::Unexpected { found: frame.kind, wanted: "a hello" }.into());
        }
        let claimed = codec::read(&frame.body)?;
        let certified = connection.remote_identity();
        let (node, client) = match &certified.role {
            Role::Node(node) => (node, false),
            Role::Client(name) => (name, true),
        };
        if claimed.client != client || claimed.cluster != certified.cluster.as_str() || claimed.node != node.as_str() {
            let claimed = format!("{}/{}", claimed.cluster, claimed.node);
            return Err(HelloError::NotItself { claimed, certified: certified.uri() });
        }
        let class = claimed.link_class();
        if client && class == LinkClass::Control {
            return Err(HelloError::NoMember { client: certified.uri() });
        }
        let is_too_old = claimed.is_too_old();
        let hello = Hello {
            node: node.clone(),
            client,
            cluster: certified.cluster.clone(),
            life: Life::from_raw(claimed.life),
            incarnation: Incarnation::from_raw(claimed.incarnation),
            addr: claimed.addr,
            draining: claimed.draining,
            dial: claimed.dial,
            facts: Facts::decode(&claimed.facts)?,
            meta_version: claimed.meta_version,
            protocol: claimed.protocol_max(),
            unpacks: claimed.unpacks(),
            offers_lifelines: claimed.offers_lifelines(),
            proof: claimed.proof,
        };
        Ok(Self { hello, class, is_too_old })
    }
}

/// For fuzzing: reads any bytes as a hello and as a refusal.
pub(crate) fn try_read(bytes: &[u8]) {
    drop((codec::read(bytes), Refusal::decode(bytes)));
}

/// Limits one step to [`HELLO_TIMEOUT`].
async fn in_time<T, E>(work: impl Future<Output = Result<T, E>>) -> Result<T, HelloError>
where
    HelloError: From<E>,
{
    tokio::time::timeout(HELLO_TIMEOUT, work).await.map_err(|_elapsed| HelloError::Silent)?.map_err(Into::into)
}

/// The dialling side's part. `wanted` is the node that was dialled, if known.
///
/// # Errors
/// See [`HelloError`]. The connection is closed then.
pub async fn greet_as_client(
    connection: &dyn Connection,
    own: &Hello,
    class: LinkClass,
    wanted: Option<&NodeId>,
) -> Result<Hello, HelloError> {
    let greeted = client_part(connection, own, class, wanted).await;
    if let Err(error) = &greeted {
        connection.close(code_for(error));
    }
    greeted
}

/// Only reads the other side's hello, to learn who answers. The caller closes the connection.
///
/// # Errors
/// See [`HelloError`].
pub(crate) async fn read_hello(connection: &dyn Connection) -> Result<Hello, HelloError> {
    let (_send, mut recv) = in_time(connection.accept_bi()).await?;
    let frame = in_time(read_known(&mut *recv)).await?;
    Heard::decode(&frame, connection).map(|heard| heard.hello)
}

/// The dialling side's steps. The caller closes the connection if they fail.
async fn client_part(
    connection: &dyn Connection,
    own: &Hello,
    class: LinkClass,
    wanted: Option<&NodeId>,
) -> Result<Hello, HelloError> {
    let (mut send, mut recv) = in_time(connection.accept_bi()).await?;
    let frame = in_time(read_known(&mut *recv)).await?;
    let checked = check_server(&frame, connection, own, wanted);
    if matches!(checked, Err(HelloError::TooOld)) {
        tell_old_server(&mut *send, &mut *recv, &own.encode_notice(&frame.body)).await;
    }
    let remote = checked?;
    in_time(async { write_frame(&mut send, KIND_HELLO, &own.encode(class)).await.map_err(FrameError::from) }).await?;
    send.finish();
    let answer = in_time(read_known(&mut *recv)).await?;
    // Reads the end of the stream if it has arrived, so that dropping the half does not tell the peer to stop.
    note_end(&mut *recv).await;
    match answer.kind {
        KIND_WELCOME => Ok(remote),
        KIND_REFUSAL => Err(HelloError::from(Refusal::decode(&answer.body)?)),
        found => Err(FrameError::Unexpected { found, wanted: "a welcome or a refusal" }.into()),
    }
}

/// The server's hello, if it is the node that was wanted and this side can talk to it.
fn check_server(
    frame: &Frame,
    connection: &dyn Connection,
    own: &Hello,
    wanted: Option<&NodeId>,
) -> Result<Hello, HelloError> {
    let Heard { hello: remote, is_too_old, .. } = Heard::decode(frame, connection)?;
    if remote.node == own.node && remote.life == own.life && !own.client {
        return Err(HelloError::Myself);
    }
    // This comes before the version: the wanted node may still answer at its second address.
    if let Some(wanted) = wanted.filter(|w| **w != remote.node) {
        return Err(HelloError::WrongNode { wanted: wanted.clone(), found: remote.node });
    }
    if is_too_old { Err(HelloError::TooOld) } else { Ok(remote) }
}

/// Sends `notice` in place of this side's hello, and waits for the refusal that shows that the server has read it.
async fn tell_old_server(send: &mut dyn SendHalf, recv: &mut dyn RecvHalf, notice: &[u8]) {
    let told = async {
        write_frame(send, KIND_HELLO, notice).await?;
        send.finish();
        recv_end(recv).await;
        Ok::<(), std::io::Error>(())
    };
    // The dial fails whether or not the server was told.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, told).await;
}

/// The accepting side's part: sends its hello, reads the answer, and lets `admit` decide before the welcome.
///
/// # Errors
/// See [`HelloError`]. The peer has been told the reason, and the connection is closed. Neither is done if the stream
/// cannot be opened or the welcome cannot be written.
pub(crate) async fn greet_as_server(
    connection: &dyn Connection,
    own: &Hello,
    admission: &dyn Admission,
) -> Result<(Hello, LinkClass), HelloError> {
    let (mut send, mut recv) = in_time(connection.open_bi()).await?;
    let judged = match server_part(connection, own, &mut *send, &mut *recv).await {
        Ok((hello, class)) => match in_time(admission.admit(&hello, class)).await {
            Ok(()) => Ok((hello, class)),
            Err(refused) => Err(refused),
        },
        Err(error) => Err(error),
    };
    match &judged {
        Ok(_) => in_time(async { write_frame(&mut send, KIND_WELCOME, &[]).await.map_err(FrameError::from) }).await?,
        Err(error) => refuse(connection, &mut *send, &mut *recv, error).await,
    }
    send.finish();
    judged
}

/// Sends the server's hello, and reads the client's.
async fn server_part(
    connection: &dyn Connection,
    own: &Hello,
    send: &mut dyn SendHalf,
    recv: &mut dyn RecvHalf,
) -> Result<(Hello, LinkClass), HelloError> {
    // The dialling side chooses the class, so the one in the server's hello means nothing.
    let hello = own.encode(LinkClass::Control);
    in_time(async { write_frame(send, KIND_HELLO, &hello).await.map_err(FrameError::from) }).await?;
    // If the client has hung up instead of answering, its close code may give a better error.
    let frame = in_time(read_known(recv)).await.map_err(|error| codec::why_unanswered(error, connection))?;
    let Heard { hello, class, is_too_old } = Heard::decode(&frame, connection)?;
    if is_too_old { Err(HelloError::TooOld) } else { Ok((hello, class)) }
}

/// The next frame of a known kind. After `SKIPPED_MAX` others it returns whatever comes, for the caller to reject.
async fn read_known(recv: &mut dyn RecvHalf) -> Result<Frame, FrameError> {
    let mut skipped = 0;
    loop {
        let frame = read_frame(recv, HELLO_LEN_MAX).await?;
        if matches!(frame.kind, KIND_HELLO | KIND_WELCOME | KIND_REFUSAL) || skipped == SKIPPED_MAX {
            return Ok(frame);
        }
        skipped += 1;
    }
}

/// Tells the peer the reason, gives it a moment to read it, and closes.
async fn refuse(connection: &dyn Connection, send: &mut dyn SendHalf, recv: &mut dyn RecvHalf, error: &HelloError) {
    let words = Refusal::from(error).encode();
    let refusal_sent = async {
        write_frame(send, KIND_REFUSAL, &words).await?;
        send.finish();
        // The client closes when it has read the refusal.
        recv_end(recv).await;
        connection.closed().await;
        Ok::<(), std::io::Error>(())
    };
    // The connection ends now whether or not the peer was told.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, refusal_sent).await;
    connection.close(code_for(error));
}

/// Discards what the stream has left, until it ends or fails.
async fn recv_end(recv: &mut dyn RecvHalf) {
    let mut rest = [0; 64];
    while let Ok(1..) = tokio::io::AsyncReadExt::read(recv, &mut rest).await {}
}

/// The code with which the connection is closed after this error.
const fn code_for(error: &HelloError) -> CloseCode {
    match error {
        HelloError::Refused { .. }
        | HelloError::Clock { .. }
        | HelloError::NameTaken { .. }
        | HelloError::Draining
        | HelloError::Full { .. }
        | HelloError::TooOld
        | HelloError::WrongNode { .. }
        | HelloError::Myself => CloseCode::REFUSED,
        HelloError::Silent | HelloError::Connection(_) => CloseCode::DONE,
        HelloError::Frame(_)
        | HelloError::Facts(_)
        | HelloError::Incompatible { .. }
        | HelloError::NotItself { .. }
        | HelloError::NoMember { .. } => CloseCode::PROTOCOL,
    }
}

#[cfg(test)]
mod tests;
