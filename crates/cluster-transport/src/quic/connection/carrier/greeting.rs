//! The first bytes of a carrier's TCP connection. The dialler names a link, and both sides prove that they are its ends.
//!
//! A proof covers the addresses of the TCP connection as its sender sees them. So it fails behind a proxy or a NAT, and
//! a carrier runs only on a path that a lifeline would call direct.

use std::io;
use std::net::{IpAddr, SocketAddr};

use cluster_identity::internal::hmac;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::secrets::{LinkId, Secrets};
use super::socket::CarrierSocket;

/// The word of the node's TCP port, and a length that no packet of a tunnel has.
pub(in crate::quic) const PREFIX: [u8; 10] = *b"over-tcp\0\0";

/// Follows each proof. It fills a segment even with jumbo frames, so a path that drops full segments fails the greeting
/// instead of stalling calls.
const PADDING: [u8; 9_216] = [0; _];

type Proof = [u8; 32];

/// What the dialler says.
#[derive(Debug)]
pub(super) struct Greeting {
    pub(super) link: LinkId,
    pub(super) attempt: u64,
    proof: Proof,
}

#[derive(Debug, Clone, Copy)]
enum Speaker {
    Dialler = 0,
    Acceptor = 1,
}

/// What a proof signs.
fn statement(speaker: Speaker, attempt: u64, dialler: SocketAddr, acceptor: SocketAddr) -> Vec<u8> {
    let mut bytes = vec![speaker as u8];
    bytes.extend(attempt.to_le_bytes());
    for addr in [dialler, acceptor] {
        let ip = match addr.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        bytes.extend(ip.octets());
        bytes.extend(addr.port().to_be_bytes());
    }
    bytes
}

async fn read_proof(socket: &mut dyn CarrierSocket) -> io::Result<Proof> {
    let mut proof = Proof::default();
    socket.read_exact(&mut proof).await?;
    socket.read_exact(&mut PADDING.to_vec()).await?;
    Ok(proof)
}

fn check(key: &hmac::Key, statement: &[u8], proof: &Proof) -> io::Result<()> {
    hmac::verify(key, statement, proof)
        .map_err(|_opaque| io::Error::other("a proxy or a NAT lies between, or another process has the port"))
}

/// The dialler's part.
pub(super) async fn greet(socket: &mut dyn CarrierSocket, secrets: &Secrets, attempt: u64) -> io::Result<()> {
    let (own, peer) = socket.ends()?;
    let key = secrets.greeting_key();
    let proof = hmac::sign(&key, &statement(Speaker::Dialler, attempt, own, peer));
    let greeting = [&PREFIX[..], &secrets.link_id(), &attempt.to_le_bytes(), proof.as_ref(), &PADDING].concat();
    socket.write_all(&greeting).await?;
    check(&key, &statement(Speaker::Acceptor, attempt, own, peer), &read_proof(socket).await?)
}

impl Greeting {
    pub(super) async fn read(socket: &mut dyn CarrierSocket) -> io::Result<Self> {
        socket.read_exact(&mut PREFIX.to_vec()).await?;
        let mut link = LinkId::default();
        socket.read_exact(&mut link).await?;
        Ok(Self { link, attempt: socket.read_u64_le().await?, proof: read_proof(socket).await? })
    }

    /// Checks the proof, and returns the bytes of the answer.
    pub(super) fn answer(&self, socket: &dyn CarrierSocket, secrets: &Secrets) -> io::Result<Vec<u8>> {
        let (own, peer) = socket.ends()?;
        let key = secrets.greeting_key();
        check(&key, &statement(Speaker::Dialler, self.attempt, peer, own), &self.proof)?;
        let proof = hmac::sign(&key, &statement(Speaker::Acceptor, self.attempt, peer, own));
        Ok([proof.as_ref(), &PADDING].concat())
    }
}
